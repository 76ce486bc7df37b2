import t from 'tap';
import { monotonicMs } from '../../../../agent/platform/base/clock.ts';
import { firstRecords } from '../../../../agent/overlay/networks/feature.ts';

const network = (vni: number, sinceMs: number) => {
  return { index: 1, sinceMs, definition: { id: '', name: '', vni, encrypted: false } };
};

void t.test('waits until the records of a new network are there, and for no other', async (test) => {
  let looks = 0;
  const known = (vni: number): string[] => Array<string>(vni === 7 ? looks++ : 0).fill('b');
  const announced = () => [{ owner: 'b', endpoints: 2 }];
  const passive = () => [network(7, monotonicMs()), network(8, monotonicMs() - 60_000)];
  await firstRecords({ passive, announced, known });
  test.equal(looks, 3);
  await firstRecords({ passive: () => [], announced, known });
  test.equal(looks, 3);
});

void t.test(
  'with rounded numbers, the records of one host do not stand in for those of another',
  async (test) => {
    const arrivals = [
      ['b', 'b', 'b'],
      ['b', 'b', 'b'],
      ['b', 'b', 'b', 'c'],
    ];
    await firstRecords({
      passive: () => [network(7, monotonicMs())],
      announced: () => ['b', 'c'].map((owner) => ({ owner, endpoints: 1, isRounded: true })),
      known: () => arrivals.shift()!,
    });
    test.same(arrivals, []);
  },
);
