import { campaign } from '../history/campaign.ts';
import { testSeed } from '../seed.ts';

campaign(testSeed(2_000), 100);
