import { campaign } from '../history/campaign.ts';
import { testSeed } from '../seed.ts';

campaign(testSeed(3_000), 100);
