/** What the policy feature tells the data path about forged addresses, and when it refuses a mode. */
import t from 'tap';
import type { Test } from 'tap';
import { PolicyFeature } from '../../../../agent/overlay/policy/feature.ts';
import type { PolicyOptions } from '../../../../agent/overlay/policy/feature.ts';
import { Hosts } from '../../../../agent/overlay/policy/hosts.ts';
import { PolicyNetworks } from '../../../../agent/overlay/policy/networks.ts';
import { Sets } from '../../../../agent/overlay/policy/sets.ts';
import type { SetsOptions } from '../../../../agent/overlay/policy/sets.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { setKey } from '../../../../proto/policy/compile.ts';
import { THIS_HOST } from '../../../../proto/policy/declared.ts';
import { encodeNames } from '../../../../proto/policy/names-record.ts';
import { HOST_LINK_FORBIDDEN } from '../../../../proto/policy/rows.ts';
import type { SetMember } from '../../../../proto/policy/rows.ts';
import { NO_STORED_RULES } from '../../../../proto/policy/stored-rules.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { encodeMeta } from '../../../../proto/swim/meta.ts';
import { recordingLog } from '../../recording-log.ts';
import { directoryOf, localHost } from '../networks/local-host.ts';

/** Host "a" with the network "shop", to which host "b" is attached. */
async function start(test: Test) {
  const stateDir = directoryOf(test);
  const host = await localHost(test, stateDir);
  const { definitions, dataplane } = host;
  const shop = definitions.creation.create({ name: 'shop', subnet: '10.43.0.0/16', subnet6: 'fd43::/64' });
  const members = new Map<string, readonly SetMember[]>();
  const policy = {
    setMembers: (key: string, list: readonly SetMember[]) => void members.set(key, list),
    addMembers: () => undefined,
    setPort: () => undefined,
    applied: async () => undefined,
    verdicts: new Signal(),
    flushVerdicts: () => undefined,
  };
  const swim = {
    self: { name: 'a' },
    member: () => undefined,
    members: () => {
      const meta = encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 2, epoch: 1n });
      return [{ name: 'b', addr: { ip: '192.0.2.2', port: 7946 }, state: 'alive', meta }];
    },
  };
  const changed = { records: new Signal(), members: new Signal() };
  const policyNetworks = new PolicyNetworks(definitions, { get: () => undefined, gapOf: () => undefined });
  const stored = { entries: [] as object[], rules: NO_STORED_RULES };

  const feature = new PolicyFeature({
    ...host,
    stateDir,
    lookupsFile: `${stateDir}/overlayd.lookups`,
    policyNetworks,
    rules: { get: () => stored, changed: new Signal() },
    networks: host,
    gossip: { changed },
    hosts: new Hosts({
      swim,
      known: { hosts: [] },
      view: host.reconciler.view,
      sources: [],
      interfaces: new Signal(),
    } as never),
    dataplane: { policy, taps: dataplane.taps, events: dataplane.events },
    linkAddresses: [],
    log: recordingLog().log,
  } as unknown as PolicyOptions);
  test.teardown(() => feature.close());
  return {
    host,
    definitions,
    shop,
    policyNetworks,
    policy,
    members,
    feature,
  };
}

function setsOf(
  test: Test,
  options: Pick<SetsOptions, 'networks' | 'hosts' | 'dataplane'> & Partial<SetsOptions>,
): Sets {
  const sets = new Sets({
    index: { holders: () => new Map() },
    hostGateways: ({ gateways }) => [...gateways],
    linkAddresses: [],
    definitions: new Map(),
    lookedUp: () => [],
    onChange: () => undefined,
    ...options,
  });
  test.teardown(() => sets.close());
  return sets;
}

void t.test('the host link may not use the addresses of a network that enforces policy', async (test) => {
  const { definitions, members } = await start(test);
  const containers = [
    { prefix: '10.43.0.0/16' },
    { prefix: 'fd43::/64' },
    { prefix: '10.43.0.1', isException: true },
    { prefix: 'fd43::1', isException: true },
  ];
  const expected = { labels: containers, audit: [], deny: containers, off: [] };
  for (const [policy, forbidden] of Object.entries(expected)) {
    const changed = new Promise<void>((resolve) => void definitions.changed.watch(() => resolve()));
    definitions.updates.apply('shop', { policy: policy as keyof typeof expected });
    await changed;
    test.strictSame(members.get(HOST_LINK_FORBIDDEN), forbidden, policy);
  }
});

void t.test("with host-source=gateway, a pod's own Node includes the gateway address", async (test) => {
  const { definitions, policyNetworks, policy, members } = await start(test);
  const sets = setsOf(test, {
    networks: policyNetworks,
    hosts: {
      addresses: new Map(),
      ownAddresses: ['192.0.2.1'],
      lans: [],
      ownerOf: () => undefined,
      originOf: () => undefined,
    },
    dataplane: policy,
  });
  sets.acquire([THIS_HOST]);

  const expected = { gateway: ['192.0.2.1', '10.43.0.1', 'fd43::1'], host: ['192.0.2.1'] };
  for (const hostSource of ['gateway', 'host'] as const) {
    const changed = new Promise<void>((resolve) => void definitions.changed.watch(() => resolve()));
    definitions.updates.apply('shop', { policy: 'labels', hostSource });
    await changed;
    sets.renew([THIS_HOST]);
    test.strictSame(
      members.get(THIS_HOST)?.map(({ prefix }) => prefix),
      expected[hostSource],
      hostSource,
    );
  }
});

void t.test('a member of a named set counts only from the host that owns it', async (test) => {
  const { shop, policyNetworks, policy, members } = await start(test);
  const holders = new Map(
    ['a', 'b', 'unreachable'].map((host, i) => [`10.43.0.${i + 2}`, { host, mac: i, names: {}, keys: [] }]),
  );
  const owners = new Map<string, number | 'local'>([
    ['a', 'local'],
    ['b', 0],
  ]);
  const sets = setsOf(test, {
    index: { holders: () => holders },
    networks: policyNetworks,
    hosts: {
      addresses: new Map(),
      ownAddresses: [],
      lans: [],
      ownerOf: (host) => owners.get(host),
      originOf: () => undefined,
    },
    dataplane: policy,
  });
  const web = setKey({ kind: 'name', network: shop.id, name: 'web' });
  const local = { prefix: '10.43.0.2', owner: 'local' };
  sets.acquire([web]);
  test.strictSame(members.get(web), [local, { prefix: '10.43.0.3', owner: 0 }]);

  owners.set('b', 7);
  sets.markAll('names');
  sets.flush();
  test.strictSame(members.get(web), [local, { prefix: '10.43.0.3', owner: 7 }], 'its peer index has changed');
});

void t.test('a Compose project has a name only if one of its services is called so', async (test) => {
  const { host, definitions, shop, feature } = await start(test);
  const changed = new Promise<void>((resolve) => void definitions.changed.watch(() => resolve()));
  definitions.updates.apply('shop', { policy: 'labels' });
  await changed;
  const { view } = host.reconciler;
  const containers = [
    { project: 'shop', compose: 'api' },
    { project: 'blog', compose: 'api' },
    { project: 'wiki', compose: 'web', groups: ['api'] },
  ];
  for (const [mac, names] of containers.entries()) {
    host.state.put(0, shop.vni, TABLE.policyNames, macKey(mac), encodeNames(names)!);
    view.ipOwner = () => ({ owner: 'a', mac }) as never;
    host.reconciler.addressChanged.emit({ vni: shop.vni, ip: `10.43.0.${mac + 2}` });
  }
  test.strictSame(feature.projectsWith('shop', 'api'), ['blog', 'shop']);
});
