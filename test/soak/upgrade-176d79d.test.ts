/** The upgrade from 0.7.0, the first release that hands over to the next daemon. */
import { rollingUpgradeTest } from './rolling-upgrade.ts';

const FROM = { commit: '176d79d', version: '0.7.0', role: 'worker' } as const;

rollingUpgradeTest(FROM, ['server', 'instance', 'home', 'cabin'], 'on');
rollingUpgradeTest(FROM, ['instance', 'cabin', 'home', 'server'], 'off');
