import { testHistories } from './enrolment-campaign.ts';

testHistories(0);
