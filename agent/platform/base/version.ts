/** The version information from package.json. An old Node.js must be able to load this file too. */
import { readFileSync } from 'node:fs';
import { PROGRAM_ROOT } from './program-root.ts';

const { version, engines } = JSON.parse(readFileSync(new URL('package.json', PROGRAM_ROOT), 'utf8')) as {
  version: string;
  engines: { node: string };
};

export const VERSION = version;
/** The oldest supported version of Node.js. */
export const NODE_NEEDED = engines.node.replace('>=', '');
