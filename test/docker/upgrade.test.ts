/** The upgrades from the two latest releases. The soak suite has those from earlier ones. */
import { upgradeTest } from './upgrade.ts';

upgradeTest('71c9094', { hasFastPath: true });
upgradeTest('ee1ccfb', { hasFastPath: true });
