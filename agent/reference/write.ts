/** `npm run docs`: regenerates the files that are derived from the code. */
import { writeFileSync } from 'node:fs';
import { PROGRAM_ROOT } from '../platform/base/program-root.ts';
import { renderPages } from './pages.ts';

for (const [path, text] of renderPages()) writeFileSync(new URL(path, PROGRAM_ROOT), text);
