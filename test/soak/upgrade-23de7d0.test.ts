/** The upgrade from the first release that has the fast path. */
import { upgradeTest } from '../docker/upgrade.ts';

upgradeTest('23de7d0', { hasFastPath: true });
