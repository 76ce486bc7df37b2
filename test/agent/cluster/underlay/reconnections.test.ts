import tap from 'tap';
import { Reconnections } from '../../../../agent/cluster/underlay/reconnections.ts';

function lossesAt(nowSeconds: number, openedSeconds: readonly number[]): number {
  const reconnections = new Reconnections();
  for (const second of openedSeconds) reconnections.noteOpened(second * 1_000, 'server');
  return reconnections.losses(nowSeconds * 1_000, 'server');
}

void tap.test('only uplinks that stall in a row count as losses', async (t) => {
  t.equal(lossesAt(15, [0, 7, 14]), 2);
  t.equal(lossesAt(40, [0, 7, 14]), 0, 'the last uplink has lasted');
  t.equal(lossesAt(121, [0, 60, 120]), 0, 'the losses are rare');
  t.equal(lossesAt(5, [0, 2, 4]), 0, 'this host has changed its address');
});
