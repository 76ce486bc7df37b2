import { testHistories } from '../sim/enrolment-campaign.ts';

testHistories(4);
