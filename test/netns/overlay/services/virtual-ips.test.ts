/** Virtual IPs in small subnets, where names collide and containers need the room, and on the pod network. */
import tap from 'tap';
import type { Test } from 'tap';
import type { Daemon } from '../../../../agent/clients/demo/hosts.ts';
import { cidrContains } from '../../../../proto/prefix.ts';
import { Fix, isClean } from '../../../drills/drill.ts';
import { Terminal } from '../../../drills/terminal.ts';
import { testbedFor } from '../../support/cluster.ts';
import { finding } from '../../support/cluster/closed-hosts.ts';
import { attach } from '../../support/datapath/fast-path-hosts.ts';
import type { Attached } from '../../support/datapath/fast-path-hosts.ts';
import { netnsTest } from '../../support/guard.ts';
import {
  agreedVirtualIps,
  becomes,
  inFamilyOrder,
  pagesAt,
  resolved,
  servePage,
  virtualIpsAt,
} from '../../support/overlay/virtual-ips.ts';
import type { VirtualIps } from '../../support/overlay/virtual-ips.ts';
import { AttachClient, ipOf, startHost } from '../../support/runtimes/attached.ts';
import { KubernetesNodes } from '../../support/runtimes/kubernetes-nodes.ts';

tap.setTimeout(600_000);

const PROGRAMS = ['busybox', 'curl', 'dig', 'iptables', 'ip6tables', 'nft', 'unshare'];

const numbered = (prefix: string, length: number): string[] =>
  Array.from({ length }, (_, index) => `${prefix}${index}`);
const haveBothFamilies = (names: readonly string[]) => (all: VirtualIps) =>
  names.every((name) => all[name]?.length === 2);

async function startHosts(t: Test, count: number): Promise<Daemon[]> {
  const { testbed, daemons } = testbedFor(t);
  for (let made = 0; made < count; made++) daemons.push(await startHost(testbed.addHost()));
  await Promise.all(daemons.map((daemon) => daemon.ready(count - 1)));
  return daemons;
}

async function createNetwork(daemon: Daemon, name: string, subnets: readonly string[]): Promise<void> {
  await daemon.json('networks', 'create', name, ...subnets.map((subnet) => `--subnet=${subnet}`));
}

/** The backend's page is the name of its service. */
async function startBackend(
  daemon: Daemon,
  name: string,
  network: string,
  service: string,
): Promise<Attached> {
  const backend = await attach(daemon, name, network, { service });
  servePage(backend.place, service);
  return backend;
}

function detach(daemons: readonly Daemon[], { place, attachment }: Attached): Promise<void> {
  return new AttachClient(daemons.find(({ host }) => host === place.host)!.socket).detach(attachment);
}

function lookUp({ place, attachment }: Attached, names: readonly string[]): Promise<VirtualIps> {
  return resolved(place, attachment.dns.servers[0]!, names);
}

/** Checks that each name resolves to these addresses, and that each address leads to that service. */
async function usesServices(t: Test, client: Attached, services: VirtualIps, when: string): Promise<void> {
  const { name } = client.place;
  await becomes(t, () => lookUp(client, Object.keys(services)), services, `${name} resolves them ${when}`);
  const pages = Object.entries(services).flatMap(([service, addresses]) => addresses.map(() => service));
  const fetchAll = (): Promise<string[]> => pagesAt(client.place, Object.values(services).flat());
  await becomes(t, fetchAll, pages, `${name} reaches each service ${when}`);
}

/** With 20 names in a block of 32 addresses, the chance that no two collide is one in 2,000. */
async function hostsAgree(t: Test): Promise<void> {
  const daemons = await startHosts(t, 3);
  const subnets = ['10.61.0.0/25', 'fd61::/121'];
  await createNetwork(daemons[0]!, 'blue', subnets);
  const early = daemons.slice(0, 2);
  const clients = await Promise.all(early.map((daemon, index) => attach(daemon, `client${index}`, 'blue')));
  const names = numbered('service', 20);
  const backends = await Promise.all(
    names.map((name, index) => startBackend(early[index % 2]!, `backend${index}`, 'blue', name)),
  );

  const all = await agreedVirtualIps(early, 'blue', haveBothFamilies(names));
  const addresses = Object.values(all).flat();
  const outside = addresses.filter((address) => !subnets.some((subnet) => cidrContains(subnet, address)));
  t.strictSame(outside, [], 'all virtual IPs are in the subnets');
  const used = [...addresses, ...[...clients, ...backends].flatMap(({ ips }) => ips)];
  t.equal(new Set(used).size, used.length, 'no two services or containers share an address');
  for (const client of clients) await usesServices(t, client, all, 'at first');

  // A host that has never seen the removed names would give their addresses to the names that lost to them.
  for (const backend of backends.splice(0, 10)) await detach(daemons, backend);
  const kept = Object.fromEntries(names.slice(10).map((name) => [name, all[name]!]));
  const allKeepAddresses = async (when: string): Promise<void> => {
    for (const daemon of daemons)
      await becomes(t, () => virtualIpsAt(daemon, 'blue'), kept, `${daemon.host.name} lists them ${when}`);
    for (const client of clients) await usesServices(t, client, kept, when);
  };
  clients.push(await attach(daemons[2]!, 'client2', 'blue'));
  await allKeepAddresses('after a third host is attached');

  for (const backend of backends) await detach(daemons, backend);
  for (const name of Object.keys(kept).toReversed())
    await startBackend(daemons[2]!, `new-${name}`, 'blue', name);
  await allKeepAddresses('after all backends are replaced');

  const restart = async (indexes: readonly number[], signal: NodeJS.Signals): Promise<void> => {
    await Promise.all(indexes.map((index) => daemons[index]!.stop(signal)));
    for (const index of indexes) daemons[index] = await startHost(daemons[index]!.host);
    await Promise.all(daemons.map((daemon) => daemon.ready(2)));
  };
  await restart([0], 'SIGTERM');
  await allKeepAddresses('after a restart');
  await restart([0, 1, 2], 'SIGKILL');
  await allKeepAddresses('after a crash of all daemons');
}

/** Gives each address of the network to a container. The last two containers are the backends of `web`. */
async function fill(daemons: readonly Daemon[], network: string, size: number): Promise<Attached[]> {
  // The subnet's first and last address and its gateway are for no container.
  const names = numbered(network, size - 3);
  const containers: Attached[] = [];
  for (const [index, name] of names.entries()) {
    const daemon = daemons[index % daemons.length]!;
    const isBackend = index >= names.length - 2;
    const container = await attach(daemon, name, network, { aliases: isBackend ? ['web'] : [] });
    if (isBackend) servePage(container.place, 'web');
    containers.push(container);
  }
  return containers;
}

/** While the container is stopped, its address is the only free one, and so the service takes it. */
async function restartInBlock(t: Test, daemons: readonly Daemon[], containers: Attached[]): Promise<void> {
  const index = containers.findIndex(({ ips }) => cidrContains('10.63.0.16/29', ips[0]!));
  const { place, attachment, ips } = containers[index]!;
  const api = new AttachClient(daemons.find(({ host }) => host === place.host)!.socket);
  await api.detach(attachment);
  await agreedVirtualIps(daemons, 'full', (all) => all['web']?.[0] === ips[0]);

  const again = await api.attach(place, { network: 'full', name: place.name });
  t.equal(ipOf(again), ips[0], 'a container that restarts gets its address back from the service');
  containers[index] = { place, attachment: again, ips };
}

async function withoutRoom(t: Test): Promise<void> {
  const daemons = await startHosts(t, 2);
  const terminal = new Terminal(daemons[0]!.host);
  const cases = [
    { network: 'small', subnets: ['10.62.0.0/28', 'fd62::/64'], size: 16, cause: 'fewer than 32 addresses' },
    { network: 'full', subnets: ['10.63.0.0/27', 'fd63::/64'], size: 32, cause: 'no address is free' },
  ];
  for (const { network, subnets, size, cause } of cases) {
    await createNetwork(daemons[0]!, network, subnets);
    const containers = await fill(daemons, network, size);
    const web = inFamilyOrder(containers.slice(-2).flatMap(({ ips }) => ips));
    for (const client of containers.slice(0, 2))
      await usesServices(t, client, { web }, `as the backends' addresses on "${network}"`);
    if (network === 'full') await restartInBlock(t, daemons, containers);

    const warning = new RegExp(`"${network}" have no virtual IP .*${cause}.*: "web"$`);
    const [found] = await Promise.all(daemons.map((daemon) => finding(daemon, warning)));
    const fix = new Fix(found?.cure ?? '', terminal);
    await fix.type(/networks inspect/);
    await fix.do(/remove the network's containers/, async () => {
      for (const container of containers) await detach(daemons, container);
    });
    await fix.type(/networks rm/);
    const larger = subnets.map((subnet) => subnet.replace(/\/2\d$/, '/24'));
    await fix.do(/create it again with a larger subnet/, () => createNetwork(daemons[0]!, network, larger));

    await startBackend(daemons[0]!, `${network}-backend`, network, 'web');
    const all = await agreedVirtualIps([daemons[0]!], network, haveBothFamilies(['web']));
    await usesServices(t, await attach(daemons[0]!, `${network}-client`, network), all, 'after the fix');
    await isClean(terminal);
  }
}

async function podNetwork(t: Test): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  // The second Node has the part of each subnet from which other networks take their virtual IPs.
  const podCidrs = [
    ['10.200.0.0/19', 'fd00::/59'],
    ['10.200.160.0/19', 'fd00:0:0:a0::/59'],
  ];
  const daemons = podCidrs.map((cidrs) => nodes.addNode(cidrs)).map((host) => nodes.start(host));
  for (const daemon of daemons) await nodes.addPod(daemon);
  const names = numbered('service', 6);
  for (const [index, name] of names.entries())
    await startBackend(daemons[index % 2]!, `backend${index}`, 'pods', name);

  const all = await agreedVirtualIps(daemons, 'pods', haveBothFamilies(names));
  const addresses = Object.values(all).flat();
  const within = (cidrs: readonly string[]): string[] =>
    addresses.filter((address) => cidrs.some((cidr) => cidrContains(cidr, address)));
  t.strictSame(within(['10.200.0.0/16', 'fd00::/56']), addresses, 'all virtual IPs are in the subnets');
  t.strictSame(within(podCidrs.flat()), [], 'none is in a podCIDR');
  await usesServices(t, await attach(daemons[0]!, 'client', 'pods'), all, 'on the pod network');
}

netnsTest('hosts agree on the virtual IPs of names that collide', PROGRAMS, hostsAgree);
netnsTest('containers get all addresses of a small or full subnet', PROGRAMS, withoutRoom);
netnsTest("no virtual IP is in a Node's podCIDR", PROGRAMS, podNetwork);
