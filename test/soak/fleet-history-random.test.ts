import { testTurnover } from '../sim/fleet-scenarios.ts';

testTurnover({ order: 'at random', first: 1_000, count: 10_000, absentFor: 500 });
