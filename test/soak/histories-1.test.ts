import { campaign } from '../history/campaign.ts';
import { testSeed } from '../seed.ts';

campaign(testSeed(1_000), 100);
