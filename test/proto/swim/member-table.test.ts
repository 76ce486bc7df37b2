import t from 'tap';
import { MemberTable, ProbeOrder } from '../../../proto/swim/member-table.ts';
import type { OwnPeer, Peer } from '../../../proto/swim/peer.ts';
import { testRng } from '../../seed.ts';

const addrOf = (i: number): { ip: string; port: number } => ({ ip: `10.0.0.${i}`, port: 7946 });
const peer = (name: string, i: number): OwnPeer => ({
  name,
  addr: addrOf(i),
  addrBytes: Uint8Array.of(10, 0, 0, i),
  meta: null,
  vsn: new Uint8Array(6),
  incarnation: 1,
  state: 'alive',
  stateChangeMs: 0,
  suspicion: undefined,
  conflictAtMs: -Infinity,
  place: 0,
});
const known = (table: MemberTable, name: string): Peer => {
  const found = table.get(name);
  if (found === undefined) throw new Error(`${name} is not known`);
  return found;
};

void t.test('members are found by name and address after adding, moving and reaping', (test) => {
  const table = new MemberTable(testRng());
  for (const i of [1, 2, 3]) table.add(peer(`n${i}`, i));
  table.add(peer('n9', 9));
  test.equal(table.size, 4);
  table.move(table.edit(known(table, 'n2')), addrOf(22), Uint8Array.of(10, 0, 0, 22));
  test.equal(table.atExactly(addrOf(2)), undefined);
  test.equal(table.atExactly(addrOf(22))?.name, 'n2');
  test.equal(table.at({ ip: '10.0.0.9', port: 1 })?.name, 'n9', 'the only one with this IP');
  for (const name of ['n1', 'n9']) table.setState(5, table.edit(known(table, name)), 'dead');
  table.startRound(({ state }) => state === 'dead');
  test.same(Array.from(table.all(), ({ name }) => name).sort(), ['n2', 'n3']);
  test.equal(table.size, 2);
  test.equal(table.upCount, 2);
  test.equal(table.get('n1'), undefined);
  test.equal(table.at(addrOf(1)), undefined);
  table.add(peer('n1', 11));
  test.equal(table.atExactly(addrOf(11))?.name, 'n1', 'and may come back elsewhere');
  test.equal(table.size, 3);
  test.equal(table.upCount, 3);
  test.end();
});

void t.test(
  'a round visits each member once, including new ones, and each round has its own order',
  (test) => {
    const order = new ProbeOrder(testRng(3));
    const round = (sizeAt: (step: number) => number): number[] => {
      const places: number[] = [];
      for (
        let place = order.next(sizeAt(0));
        place !== undefined;
        place = order.next(sizeAt(places.length))
      ) {
        places.push(place);
      }
      order.restart();
      return places;
    };
    const first = round(() => 50);
    const second = round((step) => (step < 20 ? 50 : 60));
    const count = (size: number): number[] => Array.from({ length: size }, (_, i) => i);
    test.same(
      first.toSorted((a, b) => a - b),
      count(50),
    );
    test.same(
      second.toSorted((a, b) => a - b),
      count(60),
    );
    test.not(first.join(), second.slice(0, 50).join());
    test.end();
  },
);

void t.test('every member comes first equally often', (test) => {
  const order = new ProbeOrder(testRng(4));
  const firsts = new Map<number, number>();
  for (let i = 0; i < 10_000; i++) {
    order.next(10);
    const place = order.next(10) ?? -1;
    firsts.set(place, (firsts.get(place) ?? 0) + 1);
    order.restart();
  }
  for (let place = 0; place < 10; place++) {
    const share = firsts.get(place) ?? 0;
    test.ok(share > 850 && share < 1150, `${share} of 10,000 second places`);
  }
  test.end();
});
