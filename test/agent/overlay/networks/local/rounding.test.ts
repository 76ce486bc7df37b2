import t from 'tap';
import { ReceivedCounts } from '../../../../../agent/overlay/networks/local/received-counts.ts';
import { roundedCount } from '../../../../../agent/overlay/networks/local/rounding.ts';
import type { HostUse, ResolvedNetwork } from '../../../../../proto/networks/resolve.ts';
import { ROUNDING_MAX, decodeInterest, encodeInterest } from '../../../../../proto/state/values/interest.ts';

const ID = 'ab'.repeat(16);
const TAP_MAC = 0x02_00_00_00_00_ff;
const ROUNDED = { id: ID, isAttached: false, endpoints: 1, names: [], isRounded: true };

void t.test(
  'a rounded number is a positive lower bound, and one stop or start never undoes it',
  async (test) => {
    const wrong: string[] = [];
    for (let count = 1; count < 100; count++) {
      for (let last = 1; last < 100; last++) {
        const rounded = roundedCount(count, last);
        const isBound = rounded >= 1 && rounded <= count && count - rounded <= ROUNDING_MAX;
        const isStable = [Math.max(1, count - 1), count + 1].every(
          (next) => roundedCount(next, rounded) === rounded,
        );
        if (!isBound || (rounded !== last && !isStable)) wrong.push(`${count} after ${last}`);
      }
    }
    test.same(wrong, []);
  },
);

void t.test('a rounded record keeps its flag and the MAC of the TAP', async (test) => {
  for (const value of [ROUNDED, { ...ROUNDED, tapMac: TAP_MAC }])
    test.strictSame(decodeInterest(encodeInterest(value)), value);
});

void t.test(
  "received records count without the host's TAP, and only if they fit its number",
  async (test) => {
    const uses: HostUse[] = [
      { ...ROUNDED, owner: 'b', vni: 7, tapMac: TAP_MAC },
      { ...ROUNDED, owner: 'partial', vni: 7, endpoints: 2 },
      { ...ROUNDED, owner: 'missing', vni: 7 },
    ];
    const entry = (owner: string, mac: number, name: string) => {
      return { vni: 7, owner, mac, name, ips: [`10.0.0.${mac % 256}`], held: false };
    };
    const counts = new ReceivedCounts({
      self: 'a',
      definitions: { uses: { all: uses } },
      joined: { list: () => [], exactCount: () => ({ endpoints: 0, names: [] }) },
      view: {
        *endpoints() {
          yield* [
            entry('b', TAP_MAC, ''),
            entry('b', 2, 'web'),
            entry('b', 3, ''),
            entry('partial', 4, 'db'),
          ];
        },
      },
    });

    const network = { id: ID, aliases: [], value: { vni: 7 } } as unknown as ResolvedNetwork;
    const names = ['web 10.0.0.2', '00:00:00:00:00:03 10.0.0.3'];
    test.strictSame([...counts.of(network)], [['b', { endpoints: 2, names }]]);
  },
);
