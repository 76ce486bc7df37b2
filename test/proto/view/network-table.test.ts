/** Many MACs that claim one IP: which one wins, and at what cost. */
import t from 'tap';
import { below } from '../../../proto/rng.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { NetworkTable } from '../../../proto/view/network-table.ts';
import type { RowChange } from '../../../proto/view/rows.ts';
import { testRng } from '../../seed.ts';

const IP = '10.0.0.1';
const OWN = { network: 0, vni: 7, suppress: true, encrypted: false };

/** A table in which all owners except "me" are at peer 1, and its neighbour row for IP. */
function tableOf(): { table: NetworkTable; answer: () => number | undefined } {
  let mac: number | undefined;
  const note = (change: RowChange): void => {
    if (change.op === 'neighbour-put') ({ mac } = change);
    if (change.op === 'neighbour-del') mac = undefined;
  };
  return {
    table: new NetworkTable(
      OWN,
      'me',
      (owner) => (owner === 'me' ? undefined : 1),
      note,
      () => undefined,
    ),
    answer: () => mac,
  };
}

const claim = (sinceMs: number, isAssigned = false, held = false, owner = 'a'): Winner => ({
  owner,
  held,
  ips: [{ ip: IP, sinceMs, isAssigned }],
  name: '',
});

void t.test('the best claim wins after any changes', async (test) => {
  const rng = testRng();
  const { table, answer } = tableOf();
  const claims = new Map<number, Winner>();
  const best = (): number | undefined => {
    const [first] = [...claims].sort(([macA, a], [macB, b]) => {
      if (a.held !== b.held) return a.held ? 1 : -1;
      const [ofA, ofB] = [a.ips[0]!, b.ips[0]!];
      if (ofA.isAssigned !== ofB.isAssigned) return ofA.isAssigned ? -1 : 1;
      if (ofA.sinceMs !== ofB.sinceMs) return ofB.sinceMs - ofA.sinceMs;
      if (a.owner !== b.owner) return a.owner < b.owner ? -1 : 1;
      return macA - macB;
    });
    return first === undefined || first[1].owner === 'me' ? undefined : first[0];
  };
  for (let i = 0; i < 5_000; i++) {
    const mac = 1 + below(rng, 60);
    if (below(rng, 3) === 0) {
      claims.delete(mac);
      table.setWinner(mac, undefined);
    } else {
      const owner = ['a', 'b', 'me'][below(rng, 3)]!;
      const winner = claim(below(rng, 3), below(rng, 2) === 0, below(rng, 4) === 0, owner);
      claims.set(mac, winner);
      table.setWinner(mac, winner);
    }
    if (answer() !== best()) test.fail(`step ${i}: ${answer()} answers, not ${best()}`);
  }
  test.pass();
});

void t.test('a change costs little, however many MACs share the IP', async (test) => {
  const { table, answer } = tableOf();
  const MACS = 4_000;
  let looks = 0;
  const counted = (sinceMs: number): Winner => {
    const winner = claim(sinceMs);
    return Object.defineProperty({ ...winner }, 'held', { get: () => (looks++, false) });
  };
  for (let mac = 1; mac <= MACS; mac++) table.setWinner(mac, counted(mac));
  test.equal(answer(), MACS);
  // The best claim is deleted repeatedly.
  for (let mac = MACS; mac > 1; mac--) table.setWinner(mac, undefined);
  test.equal(answer(), 1);
  test.ok(looks < MACS * 150, `${looks} looks at a claim for ${2 * MACS} changes`);
});
