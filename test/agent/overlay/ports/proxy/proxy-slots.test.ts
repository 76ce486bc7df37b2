/** The slots of the proxy under a steady load, with a virtual clock. */
import t from 'tap';
import { ProxySlots } from '../../../../../agent/overlay/ports/proxy/proxy-slots.ts';
import type { Slot, TakeSlot } from '../../../../../agent/overlay/ports/proxy/proxy-slots.ts';

function start() {
  const clock = { nowMs: 0 };
  const slots = new ProxySlots(undefined, undefined, () => clock.nowMs);
  /** For each name, how long its evicted flows had been idle at least. */
  const evicted = new Map<string, number>();
  const open = (take: TakeSlot, name: string, kind?: Parameters<Slot['touch']>[0]): Slot | undefined => {
    const sinceMs = clock.nowMs;
    const slot = take(() =>
      evicted.set(name, Math.min(evicted.get(name) ?? Infinity, clock.nowMs - sinceMs)),
    );
    if (kind !== undefined) slot?.touch(kind);
    return slot;
  };
  const load = (take: TakeSlot, seconds: number): void => {
    for (let i = 0; i < 500 * seconds; i++, clock.nowMs += 2) open(take, 'lookup', 'short');
  };
  return { clock, slots, evicted, open, load };
}

void t.test('500 exchanges a second replace only each other', async (sub) => {
  const { slots, evicted, open, load } = start();
  const [dns, other] = [slots.forListener(), slots.forListener()];
  for (let i = 0; i < 100; i++) {
    open(other, 'connection');
    open(other, 'slow exchange', 'short');
    open(dns, 'stream', 'stream');
    load(dns, 1);
  }
  sub.same([slots.refused, slots.used, [...evicted.keys()]], [0, 4096, ['lookup']]);
  sub.ok(evicted.get('lookup')! > 5_000);
});

void t.test('abandoned streams give way, and leave time for replies', async (sub) => {
  const { clock, slots, evicted, open, load } = start();
  const dns = slots.forListener();
  for (let i = 0; i < 4096; i++) open(dns, 'stream', 'stream');
  sub.equal(open(dns, 'early'), undefined, 'active streams stay');
  clock.nowMs += 5_000;
  load(dns, 10);
  sub.same([slots.refused, evicted.get('lookup')], [1, 1_000]);
});

void t.test('a listener that has taken all slots does not lock out another one', async (sub) => {
  const { slots, open } = start();
  const [busy, other] = [slots.forListener(), slots.forListener()];
  const taken = [...Array.from({ length: 5000 }, () => open(busy, 'busy')), open(other, 'other')];
  sub.same([slots.used, slots.refused], [4097, 5000 - 4096]);
  for (const slot of [...taken, ...taken]) slot?.free();
  sub.equal(slots.used, 0);
});
