import { campaign } from '../history/campaign.ts';
import { testSeed } from '../seed.ts';

await campaign(testSeed(4_000), 500);
