import { campaign } from '../history/campaign.ts';
import { testSeed } from '../seed.ts';

await campaign(testSeed(2_000), 500);
