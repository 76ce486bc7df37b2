/** What package.json says. Also an old Node must be able to load this. */
import { readFileSync } from 'node:fs';
import { PROGRAM_ROOT } from './program-root.ts';

const { version, engines } = JSON.parse(readFileSync(new URL('package.json', PROGRAM_ROOT), 'utf8')) as {
  version: string;
  engines: { node: string };
};

export const VERSION = version;
/** The oldest Node that will do. */
export const NODE_NEEDED = engines.node.replace('>=', '');
