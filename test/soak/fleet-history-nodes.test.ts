import { testRollingNodes } from '../sim/fleet-scenarios.ts';

testRollingNodes(500);
