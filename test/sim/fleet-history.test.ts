import { testRollingNodes, testTurnover } from './fleet-scenarios.ts';

testTurnover({ order: 'at random', earlier: 480, first: 60, count: 250, absentFor: 60 });
testRollingNodes(30, 450);
