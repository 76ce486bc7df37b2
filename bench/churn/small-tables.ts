/**
 * Makes a copy of the built program whose tables of the past (docs/internals/limits.md) are full within
 * minutes instead of days. Most of them exist only in memory, so no state directory can fill them.
 */
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);

/** The bundler numbers constants of the same name, and can break a line after the equals sign. */
const constant = (name: string, value: string): RegExp =>
  new RegExp(String.raw`(?<=\b${name}\d*=\s*)${value}\b`);

/** The place of each limit in the bundle, and its smaller value. */
const LIMITS: Readonly<Record<string, readonly [RegExp, string]>> = {
  'removed networks': [constant('GONE_MAX', '4096'), '64'],
  'lines of the flow log': [constant('LINES_MAX', '16384'), '128'],
  'DNS names of connections': [constant('CONNECTIONS_MAX', '16384'), '64'],
  'deleted records': [constant('TOMBSTONE_AGE_MS', '6e5'), '6e4'],
  'hashes of superseded records': [constant('HASHED_MIN', '4096'), '128'],
  'dropped logs': [constant('DROPPED_MAX', '16384'), '16'],
  'virtual IPs without backends': [constant('HOLD_MS', '36e5'), '6e4'],
  'former holders of addresses': [constant('PAST_MAX', '1024'), '32'],
  'last MACs': [constant('ASSIGNED_MAX', '65536'), '64'],
  'subnets that have had a route': [constant('FORMER_SUBNETS_MAX', '1024'), '16'],
  'freed numbers': [/(?<=#next=\s*first\d*;\s*this\.\s*#end=\s*)end\d*\b/, 'this.#next+32'],
};

/** Throws if the bundle does not contain each limit exactly once. */
function withSmallTables(bundle: string): string {
  let text = bundle;
  for (const [table, [place, value]] of Object.entries(LIMITS)) {
    const parts = text.split(place);
    if (parts.length !== 2) throw new Error(`the bundle has ${parts.length - 1} limits of the ${table}`);
    text = parts.join(value);
  }
  return text;
}

/** Returns the main.js of the copy. */
export function copyWithSmallTables(directory: string): string {
  for (const path of ['package.json', 'build/agent', 'build/bundle', 'build/core-wasm'])
    cpSync(join(ROOT, path), join(directory, path), { recursive: true });
  for (const path of ['agent', 'node_modules', 'packaging'])
    symlinkSync(join(ROOT, path), join(directory, path));

  const bundle = join(directory, 'build/bundle/overlayd.js');
  writeFileSync(bundle, withSmallTables(readFileSync(bundle, 'utf8')));
  return join(directory, 'build/agent/main.js');
}
