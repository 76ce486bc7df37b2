import { rollingUpgradeTest } from './rolling-upgrade.ts';

const FROM = { commit: '71c9094', version: '0.5.0', role: 'worker' } as const;

rollingUpgradeTest(FROM, ['server', 'instance', 'home', 'cabin'], 'on');
rollingUpgradeTest(FROM, ['instance', 'cabin', 'home', 'server'], 'off');
