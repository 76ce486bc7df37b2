/** The upgrade from 0.6.0, the first release with egress hosts and discovery. */
import { rollingUpgradeTest } from './rolling-upgrade.ts';

const FROM = { commit: 'ee1ccfb', version: '0.6.0', role: 'worker' } as const;

rollingUpgradeTest(FROM, ['server', 'instance', 'home', 'cabin'], 'on');
rollingUpgradeTest(FROM, ['instance', 'cabin', 'home', 'server'], 'off');
