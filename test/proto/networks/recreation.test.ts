/** A host can receive a network that was created again before the removal of its predecessor. */
import t from 'tap';
import { withTime } from '../../../proto/networks/change-times.ts';
import { NetworkKeeper } from '../../../proto/networks/keeper.ts';
import { UNTIMED_REVISION } from '../../../proto/networks/option-merge.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { fromHex } from '../../../proto/bytes.ts';
import { encodeNetwork } from '../../../proto/state/values/network.ts';
import type { MadeNetwork, NetworkOrigin } from '../../../proto/state/values/network.ts';

function red(digit: string, origin: Partial<NetworkOrigin>): MadeNetwork {
  const chosen = { vni: false, subnet: false, mtu: true };
  const rest = { creator: 'a', hlc: 500n, revision: 0, subnet6: '', gateway6: '', internal: false, chosen };
  const made = { id: digit.repeat(32), labels: {}, ...rest, ...origin };
  return { name: 'red', vni: 7, subnet: '10.60.0.0/24', gateway: '', mtu: 1400, encrypted: false, made };
}

const FORMER = red('1', {});
const NEW = red('2', { hlc: 600n, labels: withTime({}, 'policy', 0) });
const DENIED = red('2', {
  hlc: 600n,
  revision: 1,
  labels: withTime({ 'overlayd.policy': 'deny' }, 'policy', 1_000),
});

/** Hosts a and b are administrators. The host has the former network, and host a announces the new one. */
function start(self: string): { keeper: NetworkKeeper; announce: (network: MadeNetwork) => void } {
  let announced = NEW;
  const records = (_: number, table: number) =>
    table === TABLE.network
      ? [{ owner: 'a', hlc: 1n, key: fromHex(announced.made.id), value: encodeNetwork(announced) }]
      : [];

  const keeper = new NetworkKeeper(0, {
    self,
    state: {
      administrators: () => ['a', 'b'],
      records: records as unknown as StateNode['records'],
      claims: () => [],
      put() {},
      delete() {},
    },
    wall: () => 2_000,
    saved: { made: [FORMER], gone: [] },
    routes: () => [],
    keep() {},
  });

  keeper.step(0);
  return { keeper, announce: (network) => (announced = network) };
}

const originOn = ({ registry }: NetworkKeeper): NetworkOrigin => registry.made.get(NEW.made.id)!.made;

for (const [role, self, lateMs] of [
  ['an administrator', 'b', 10_000],
  ['a worker', 'p', 600_000],
] as const)
  await t.test(`${role} that gets the removal late still applies an update`, async (test) => {
    const { keeper, announce } = start(self);
    test.strictSame(keeper.resolution.networks[0]!.aliases, [NEW.made.id]);

    keeper.step(lateMs);
    keeper.remove(lateMs, [FORMER.made.id], 'red');
    announce(DENIED);
    keeper.step(lateMs + 1);
    test.equal(originOn(keeper).labels['overlayd.policy'], 'deny');
  });

await t.test('the creator trims a real alias at once, and another administrator later', async (test) => {
  test.equal(originOn(start('a').keeper).revision, UNTIMED_REVISION);

  const { keeper } = start('b');
  keeper.step(14_000);
  test.equal(keeper.nextDeadline(), 15_000);
  keeper.step(15_000);
  test.equal(originOn(keeper).revision, UNTIMED_REVISION);
});
