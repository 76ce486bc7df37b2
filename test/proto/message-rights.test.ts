/** Every table and message of the code has a declared right, in docs/internals/protocols/roles.md. */
import { readFileSync, readdirSync } from 'node:fs';
import t from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { decodeMessage } from '../../proto/enrolment/messages.ts';
import { isRangeMessage } from '../../proto/ipam/ask.ts';
import { MESSAGE_TYPE } from '../../proto/memberlist/messages.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { TABLE_RIGHTS } from '../../proto/state/trust/rights.ts';
import { isDepartureMessage } from '../../proto/state/wire/departures.ts';
import { KIND, STATE_MAGIC, STATE_VERSION } from '../../proto/state/wire/messages.ts';
import * as rpc from '../../proto/state/wire/rpc.ts';
import { ECHO_TYPE } from '../../proto/tunnel/echo.ts';
import { TYPE } from '../../proto/tunnel/messages.ts';
import { decodeUplinkMessage } from '../../proto/uplink/messages.ts';

const read = (path: string): string => readFileSync(new URL(path, PROGRAM_ROOT), 'utf8');
const range = (first: number, last = first): number[] =>
  Array.from({ length: last - first + 1 }, (_, i) => first + i);

const rows = read('docs/internals/protocols/roles.md')
  .split('\n')
  .map((line) => line.split('|').map((cell) => cell.trim()))
  .filter(([, , types = '']) => /^\d/.test(types))
  .map(([, protocol, types, right]) => ({
    protocol,
    right: right!,
    types: types!.split(', ').flatMap((each) => range(...(each.split('–').map(Number) as [number]))),
  }));

/** A decoder throws for a known type without its body, and returns nothing for an unknown one. */
const typesOf = (decode: (bytes: Uint8Array) => unknown, last: number): number[] =>
  range(0, last).filter((type) => {
    try {
      return decode(Uint8Array.of(type)) !== undefined;
    } catch {
      return true;
    }
  });

const TYPES = {
  Tables: Object.values(TABLE),
  Gossip: Object.values(MESSAGE_TYPE),
  State: [
    ...Object.values(KIND),
    ...Object.values(rpc).flatMap((each) =>
      'request' in each ? [each.request.kind, each.response.kind] : [],
    ),
    ...range(0, 255).filter((kind) =>
      [isRangeMessage, isDepartureMessage].some((is) => is(Uint8Array.of(STATE_MAGIC, STATE_VERSION, kind))),
    ),
  ],
  Enrolment: typesOf(decodeMessage, 255),
  Uplink: typesOf(decodeUplinkMessage, 63),
  'Data port': [...Object.values(TYPE), ...Object.values(ECHO_TYPE)],
};

for (const [protocol, types] of Object.entries(TYPES)) {
  const declared = rows.flatMap((row) => (row.protocol === protocol ? row.types : []));
  t.ok(types.length > 1);
  t.same(
    types.filter((type) => !declared.includes(type)),
    [],
    `${protocol}: each type has a declared right`,
  );
}

for (const [table, right] of Object.entries(TABLE_RIGHTS)) {
  const row = rows.find(({ protocol, types }) => protocol === 'Tables' && types.includes(Number(table)));
  const declared = row!.right.startsWith('an admin')
    ? 'admin'
    : row!.right.startsWith('a host that may')
      ? 'granted'
      : 'member';
  t.equal(right, declared, `the filter applies the declared right of table ${table}`);
}

const sources = ['agent', 'proto'].flatMap((top) =>
  readdirSync(new URL(top, PROGRAM_ROOT), { recursive: true, encoding: 'utf8' }).map(
    (name) => `${top}/${name}`,
  ),
);
t.same(
  sources.filter((path) => path.endsWith('.ts') && /\bSTATE_MAGIC\b/.test(read(path))).sort(),
  [
    'ipam/ask',
    'state/replica/over-swim',
    'state/wire/departures',
    'state/wire/digest',
    'state/wire/messages',
    'state/wire/rpc',
  ].map((name) => `proto/${name}.ts`),
  'no other file defines state messages',
);
