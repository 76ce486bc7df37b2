/** The upgrade from the latest release. The soak suite has those from earlier ones. */
import { upgradeTest } from './upgrade.ts';

upgradeTest('71c9094', { hasFastPath: true });
