/** The upgrades from the two latest releases. The soak suite has those from earlier ones. */
import { withSoak } from '../soak.ts';
import { upgradeTest } from './upgrade.ts';

for (const release of withSoak(['ee1ccfb', '176d79d'], ['71c9094']))
  upgradeTest(release, { hasFastPath: true });
