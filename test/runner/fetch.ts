/**
 * Installs and fetches the programs of the gate's jobs. `.ci/run` runs this while the checks and the compiler
 * run.
 */
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { planGate } from './gate.ts';
import { jobsOf } from './suites.ts';
import { provideTools } from './tools.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const cache = join(ROOT, '.cache');
process.chdir(ROOT);
process.env['npm_config_cache'] = join(cache, 'npm');
await provideTools(planGate(jobsOf('full', ROOT), ROOT).jobs, { cache, mayInstall: true });
