import { rollingUpgradeTest } from './rolling-upgrade.ts';

const FROM = { commit: 'a1cfed7', version: '0.4.0', role: 'admin' } as const;

rollingUpgradeTest(FROM, ['home', 'instance', 'cabin', 'server'], 'on');
