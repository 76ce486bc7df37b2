import { campaign } from '../history/campaign.ts';
import { testSeed } from '../seed.ts';

campaign(testSeed(4_000), 100);
