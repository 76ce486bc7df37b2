/** The default network counts as unused only when every host has said so. */
import { mock } from 'node:test';
import tap from 'tap';
import type { Test } from 'tap';
import { DefaultNetworkUse } from '../../../../../agent/overlay/networks/local/default-network.ts';
import type { DefaultNetworkOptions } from '../../../../../agent/overlay/networks/local/default-network.ts';
import { Signal } from '../../../../../agent/platform/base/signal.ts';
import { CAPABILITY } from '../../../../../proto/swim/meta.ts';

const { defaultNetworkUnused: UNUSED, starting: STARTING } = CAPABILITY;

function open(t: Test, others: Record<string, number | undefined>) {
  mock.timers.enable({ apis: ['setInterval'] });
  const [members, addressChanged] = [new Signal<ReadonlySet<string>>(), new Signal<object>()];
  const facts = { isAnnounced: false, isInUse: false, owner: 'a', staticPeers: [] as object[] };
  const use = new DefaultNetworkUse({
    running: { now: { nodeName: 'self', staticPeers: facts.staticPeers } },
    hosts: { names: () => ['self', ...Object.keys(others)], capabilitiesOf: (host: string) => others[host] },
    joined: { list: () => [{ name: 'overlay', vni: 4096 }], changed: new Signal() },
    gossip: { changed: { members }, setCapability: (_: number, isOn: boolean) => (facts.isAnnounced = isOn) },
    reconciler: { addressChanged, view: { winners: () => [], endpointWith: () => ({ owner: facts.owner }) } },
    isInUse: () => facts.isInUse,
  } as unknown as DefaultNetworkOptions);
  t.teardown(() => {
    use.close();
    mock.timers.reset();
  });

  const set = (host: string, capabilities: number | undefined): void => {
    others[host] = capabilities;
    members.emit(new Set([host]));
  };
  const isUnusedLater = (): boolean => {
    for (let second = 0; second < 12; second++) mock.timers.tick(1_000);
    return use.isUnused;
  };
  return { use, facts, addressChanged, set, isUnusedLater };
}

void tap.test('an unknown host neither opens nor hides the subnet', async (t) => {
  const { set, isUnusedLater } = open(t, { a: UNUSED, b: undefined });
  t.notOk(isUnusedLater());
  set('b', STARTING);
  t.notOk(isUnusedLater());
  set('b', UNUSED);
  t.ok(isUnusedLater());
  set('a', STARTING);
  set('c', undefined);
  t.ok(isUnusedLater(), 'a restart and a join interrupt no connection');
});

void tap.test('a user hides the subnet at once', async (t) => {
  const { use, facts, addressChanged, set, isUnusedLater } = open(t, { a: UNUSED });
  t.ok(use.isUnused, 'the stored knowledge counts from the start');
  set('b', 0);
  t.notOk(use.isUnused);
  set('b', UNUSED);
  t.ok(isUnusedLater());

  addressChanged.emit({ vni: 7, ip: '10.42.0.9' });
  addressChanged.emit({ vni: 4096, ip: 'fe80::1' });
  t.ok(use.isUnused, 'other addresses do not count');
  addressChanged.emit({ vni: 4096, ip: '10.42.0.9' });
  t.same([use.isUnused, facts.isAnnounced], [false, true]);
  facts.owner = 'self';
  addressChanged.emit({ vni: 4096, ip: '10.42.0.8' });
  t.notOk(facts.isAnnounced);
});

void tap.test('this host announces its own use', async (t) => {
  const { facts, isUnusedLater } = open(t, {});
  t.ok(facts.isAnnounced);
  facts.isInUse = true;
  t.same([isUnusedLater(), facts.isAnnounced], [false, false]);
  facts.isInUse = false;
  t.same([isUnusedLater(), facts.isAnnounced], [true, true]);
  facts.staticPeers.push({ network: 'overlay' });
  t.same([isUnusedLater(), facts.isAnnounced], [false, false]);
});
