/** What people are told of ports that are closed. */
import t from 'tap';
import { shownPorts } from '../../../../agent/overlay/ports/mesh-targets.ts';
import { PortsFeature } from '../../../../agent/overlay/ports/feature.ts';
import type { PortsOptions } from '../../../../agent/overlay/ports/feature.ts';
import { meshPorts } from '../../../../agent/overlay/ports/mesh-ports.ts';
import type { MeshNetwork } from '../../../../agent/overlay/ports/mesh-ports.ts';
import { portsFindings } from '../../../../agent/overlay/ports/checks/findings.ts';
import { wantedText } from '../../../../agent/overlay/ports/wanted-text.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { expectMatch } from '../../../match.ts';
import { MemoryEndpoints, containerEndpoint } from '../../endpoint-source.ts';
import { recordingLog } from '../../recording-log.ts';
import { memoryOccupied } from './memory-occupied.ts';
import { ADMINISTRATOR } from '../networks/roles.ts';

const NETWORKS: Readonly<Record<string, { name: string; internal: boolean }>> = {
  blue: { name: 'blue', internal: false },
  inner: { name: 'inner', internal: true },
};
const OVERLAP = { why: 'the subnet of network "blue" overlaps a route', fix: 'Choose another subnet.' };
const http = { protocol: 'tcp', port: 80, hostPort: 8080, hostPortEnd: 8080 } as const;

const endpoint = (id: string, network: string, hasOtherNetworks = false) =>
  containerEndpoint(id, network, `/run/docker/netns/${id}`, hasOtherNetworks);

function setUp(
  exits: readonly (4 | 6)[],
  hasHostLink: boolean,
  mesh: Partial<PortsOptions['mesh']> = {},
  more: Partial<PortsOptions> = {},
) {
  const endpoints = new MemoryEndpoints();
  const { log, lines } = recordingLog();
  const feature = new PortsFeature({
    self: 'a',
    role: ADMINISTRATOR,
    endpoints,
    gateway: {
      showsBackends: () => true,
      dockerBridges: [],
      refresh: async () => undefined,
      setPortForwarding: () => undefined,
      whyNoGateway: () => (exits.length === 0 ? OVERLAP : undefined),
    },
    egress: { expected: () => [...exits], isUnrouted: () => false, changed: new Signal() },
    network: (id) => NETWORKS[id],
    mesh: {
      limits: [],
      isRestoring: false,
      networks: [],
      ports: new Map(),
      hasOption: () => false,
      isMeshPort: () => false,
      forgetRestored: () => undefined,
      readNetworks: () => undefined,
      update: () => undefined,
      whyLeftOut: () => undefined,
      targets: () => [],
      shown: (family) => shownPorts(family, []),
      choose: () => Promise.reject(new Error('no network has ports on all hosts')),
      ...mesh,
    },
    services: {
      list: () => [],
      change: () => undefined,
      close: () => undefined,
    },
    occupied: memoryOccupied().occupied,
    foreignListeners: { list: () => [] },
    isIngress: false,
    meshChanges: [],
    policy: { list: () => [], members: () => [], changed: new Signal() },
    defined: () => [],
    attachedWith: () => [],
    hasRecordsOf: () => undefined,
    unread: () => [],
    source: () => '192.0.2.1',
    hostSources: () => ({ networks: [] }),
    hasHostLink,
    policedSubnets: () => [],
    hasHairpin: false,
    log,
    ...more,
  });
  const start = async (id: string, network: string, hasOtherNetworks = false) => {
    const { workload, ...attached } = endpoint(id, network, hasOtherNetworks);
    await endpoints.set(id, attached);
    await endpoints.update(id, { wantedPorts: wantedText([http]), portRequest: { ports: [http] } });
    await endpoints.update(id, { workload: { ...workload, name: `c-${id}` } });
  };
  return { feature, lines, start, endpoints };
}

void t.test('a container starts without its ports, and log and doctor say why', async (sub) => {
  const { feature, lines, start } = setUp([], false);
  await start('a1', 'blue');
  sub.match(lines.at(-1), {
    level: 'warn',
    message: 'published ports (-p) are not open: 8080:80/tcp; the host link is off on this host',
    fields: { container: 'c-a1', network: 'blue' },
  });
  expectMatch(sub, await feature.findings(), [
    { check: 'published-ports', severity: 'warn', what: /container "c-a1" are not open \(8080:80\/tcp\)/ },
  ]);
  await start('a2', 'inner');
  sub.match(lines.at(-1)?.message, /network "inner" is internal/);
  const { length } = lines;
  await start('a2', 'inner');
  await start('a3', 'blue', true);
  sub.equal(lines.length, length, 'once; and not if another driver may have published them');
  sub.same(feature.published(), []);
});

void t.test('a network without a way in', async (sub) => {
  const exits: (4 | 6)[] = [];
  const { feature, lines, start } = setUp(exits, true);
  await start('a1', 'blue');
  sub.match(lines.at(-1)?.message, OVERLAP.why);
  expectMatch(sub, await feature.findings(), [{ what: OVERLAP.why, cure: OVERLAP.fix }]);
  exits.push(4);
  expectMatch(sub, await feature.findings(), [
    { what: /when the container started/, cure: 'docker restart c-a1' },
  ]);
});

void t.test('a container that ends before its name is known is not reported', async (sub) => {
  const { feature, lines, endpoints } = setUp([4], true);
  const { workload, ...attached } = endpoint('a1', 'blue');
  const wantedPorts = wantedText([http]);
  await endpoints.set('a1', { ...attached, wantedPorts });
  await endpoints.set('a2', { ...attached, id: 'a2', wantedPorts });
  await endpoints.update('a1', { published: [{ protocol: 'tcp', port: 80, hostPort: 8080 }] });
  await endpoints.update('a1', { portRequest: { ports: [] }, published: undefined });
  await endpoints.update('a1', { workload });
  sub.same(lines, [], 'the runtime has revoked the ports');
  sub.same(await feature.findings(), []);
  await endpoints.set('a1', { ...endpoints.get('a1')!, netns: undefined });
  await endpoints.update('a2', { workload });
  sub.same(lines, [], 'the container has left the network that published them');
});

void t.test('ports that were postponed in vain are reported, also after an interim gateway', async (sub) => {
  const { feature, lines, endpoints } = setUp([4], true);
  const { workload, ...attached } = endpoint('a1', 'blue');
  const wantedPorts = wantedText([http]);
  for (const id of ['a1', 'a2']) await endpoints.set(id, { ...attached, id, wantedPorts });
  const postponed = { ports: [http], kind: 'postponed' } as const;
  await endpoints.update('a2', { portRequest: postponed });
  await endpoints.update('a2', { portRequest: { ports: [] } });
  await endpoints.update('a1', { portRequest: postponed });
  await endpoints.update('a1', { workload });

  sub.match(lines.at(-1)?.message, 'published ports (-p) are not open: 8080:80/tcp');
  // A further remark depends on whether this machine forwards packets.
  const warnings = (await feature.findings()).filter(({ severity }) => severity !== 'info');
  expectMatch(sub, warnings, [{ what: /container "a1" are not open/, cure: 'docker restart a1' }]);
});

void t.test('requests for no ports, and for too many', async (sub) => {
  const { feature, endpoints } = setUp([4], true);
  await endpoints.set('a1', endpoint('a1', 'blue'));
  await endpoints.update('a1', { portRequest: { ports: [] } });
  await endpoints.update('a1', { portRequest: { ports: [] } });
  sub.same(feature.published(), [], 'no port is asked for');
  const many = Array.from({ length: 4097 }, (_, i) => ({ ...http, hostPort: i + 1, hostPortEnd: i + 1 }));
  await sub.rejects(endpoints.update('a1', { portRequest: { ports: many } }), {
    message: 'this host publishes at most 4096 ports',
  });
  sub.notOk(endpoints.get('a1')?.published);
});

void t.test('ports are worked out again only when there is a reason', async (sub) => {
  const { feature, endpoints } = setUp([4], true);
  const { publisher } = feature;
  endpoints.byId.set('a1', { ...endpoint('a1', 'blue'), published: [] });
  sub.ok(publisher.isPending, 'a container came');
  await publisher.sync();
  sub.notOk(publisher.isPending);
  endpoints.byId.delete('a1');
  sub.ok(publisher.isPending, 'it went without a word');
});

void t.test('a new mesh port is not bound if a program has started since the last survey', async (sub) => {
  const { occupied } = memoryOccupied();
  const ssh = { protocol: 'tcp', hostPort: 22 } as const;
  let admitted: readonly object[] = [];
  const update = (): void => void (admitted = occupied.admit([ssh]));
  const foreignListeners = { list: () => [{ ...ssh, isEphemeral: false }] };
  await setUp([4], true, { update }, { occupied, foreignListeners }).feature.publisher.sync();
  sub.same(admitted, []);
});

void t.test('what else the doctor finds', async (sub) => {
  const none = {
    unpublished: [],
    unreserved: [],
    unopened: [],
    closed: [],
    unlinked: [],
    mesh: [],
    unread: [],
    blockingRules: [],
  };
  const fine = { ...none, isForwarding: true };
  sub.same(portsFindings(fine), []);
  const all = {
    ...fine,
    unreserved: ['80/tcp is used by another program'],
    unlinked: [{ network: 'blue', ...OVERLAP }],
    isForwarding: false,
  };
  expectMatch(sub, portsFindings(all), [
    { what: /cannot bind.*: 80\/tcp is used by another program/ },
    { what: /network "blue" do not reach their containers: .* overlaps a route/, cure: OVERLAP.fix },
    { severity: 'info', cure: /ip_forward=1/ },
  ]);
});

void t.test('ports of all hosts: shown, and what is wrong with them', async (sub) => {
  const http80 = { protocol: 6, hostPort: 8080, port: 80, count: 1 };
  const network = (name: string, services: MeshNetwork['services'] = []): MeshNetwork => {
    const endpoints = [{ ips: ['10.1.0.2'], names: ['web'], ports: [http80], isServing: name === 'new' }];
    return {
      ids: new Set([name]),
      hasOption: true,
      name,
      index: 1,
      subnets: ['10.1.0.0/16'],
      endpoints,
      services,
    };
  };
  const db = { name: 'db', protocol: 'tcp', hostPort: 5432, port: 5432 } as const;
  const networks = [network('old', [db]), network('new')];
  const ports = meshPorts(networks);
  const { feature } = setUp([4], true, { networks, ports });
  const shown = { protocol: 'tcp', hostPort: 8080, port: 80, count: 1 };
  sub.equal(feature.sharedPorts('blue'), undefined);
  sub.same(feature.sharedPorts('old')?.sharing(shown), { everywhere: true });
  sub.same(feature.sharedPorts('new')?.sharing(shown), { everywhere: true, conflict: 'old' });
  sub.same(feature.sharedPorts('new')?.sharing({ ...shown, hostAddress: '192.0.2.1' }), {});
  expectMatch(sub, feature.sharedPorts('old')?.opened('db'), [{ hostPort: 5432, everywhere: true }]);
  const port = { name: '80/tcp', protocol: 'tcp', hostPort: 80, ip: '10.42.0.2', port: 8000 } as const;
  const blockingRules = [{ port, rule: '-A DOCKER-USER -j DROP', number: 3, isForSomeClients: false }];
  const unread = [{ name: 'sealed', encrypted: true }];
  const facts = { unpublished: [], unreserved: [], unlinked: [], closed: [], isForwarding: true };
  const unopened = ['8080/tcp is used by another program'];
  expectMatch(sub, portsFindings({ ...facts, unopened, mesh: [...ports.values()], unread, blockingRules }), [
    { what: /^conflict: port 8080\/tcp is published on the networks "old" and "new"/ },
    { what: /^port 5432\/tcp refuses clients: none of its backends .* is running/ },
    { what: /^port 8080\/tcp refuses clients: none of its backends .* is healthy/ },
    { what: /network "sealed" are not open on this host: the network is encrypted/ },
    {
      what: /firewall rule of this host blocks external clients of the published port 80\/tcp: -A DOCKER-USER -j DROP/,
      cure: /^If that is not intended, open only this port with "iptables -I DOCKER-USER 3 .* --ctorigdstport 80 -j ACCEPT"/,
    },
    { what: /cannot open a mesh port on this host: 8080\/tcp is used by another program/ },
  ]);
});

void t.test('ports as people write them', async (sub) => {
  const ports = Array.from({ length: 10 }, (_, i) => ({ ...http, hostPort: i }));
  sub.match(wantedText(ports), /^80\/tcp, 1:80\/tcp, .*7:80\/tcp and 2 more$/);
});
