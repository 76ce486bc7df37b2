/** Nodes of release 0.3.0 leave gossip port 7946 to MetalLB after their upgrade. */
import type { Test } from 'tap';
import type { Daemon, Host } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { WAIT_MS, finding } from '../netns/closed-hosts.ts';
import { rootTest } from '../netns/guard.ts';
import { KubernetesNodes, holdPort, reaches } from '../netns/kubernetes-nodes.ts';
import { invite } from '../netns/tokens.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

const RELEASE = '762d6c3';
const CONFLICT = /two hosts|same name|name conflict/;

const portsOf = (...daemons: Daemon[]): Promise<number[]> =>
  Promise.all(daemons.map(async (daemon) => (await daemon.status()).gossipPort));

async function firewall(host: Host, change: '-A' | '-D', ...rule: string[]): Promise<void> {
  const { status, stderr } = await host.exec([
    'iptables',
    change,
    'INPUT',
    '-p',
    'tcp',
    '--dport',
    '7956',
    ...rule,
  ]);
  if (status !== 0) throw new Error(stderr);
}

async function releasedNodes(nodes: KubernetesNodes, program: string): Promise<[Daemon, Daemon]> {
  const [a, b] = [nodes.startProgram(program, nodes.addNode()), nodes.startProgram(program, nodes.addNode())];
  await Promise.all([a.ready(1), b.ready(1)]);
  return [a, b];
}

/** Replaces the daemon as a rollout does. */
async function upgrade(nodes: KubernetesNodes, old: Daemon): Promise<Daemon> {
  const next = nodes.start(old.host);
  await until('the new daemon is up', WAIT_MS, () => next.log().includes(' is up'));
  await next.ready(1);
  await old.stop();
  return next;
}

async function rollingUpgrade(t: Test, program: string): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const old = await releasedNodes(nodes, program);
  const args = ['--join', (await invite(old[0])).token];
  const docker = nodes.testbed.addHost().startDaemon({ join: [], program, args });
  await docker.ready(2);
  const { token } = await invite(old[0]);
  const pod = await nodes.addPod(old[1]);
  const rule = ['-s', docker.host.ipv4, '-j', 'REJECT'];
  await firewall(old[1].host, '-A', ...rule);

  const [a, b] = [await upgrade(nodes, old[0]), await upgrade(nodes, old[1])];
  await finding(b, /still uses the gossip port 7946.*: h4 did not reach it at port 7956/);
  t.same(await portsOf(b), [7946], 'a Node stays while a firewall blocks one member');
  await firewall(b.host, '-D', ...rule);
  await Promise.all([a, b].map(({ host }) => holdPort(host, 7946)));
  t.same(await portsOf(a, b, docker), [7956, 7956, 7946]);

  const late = nodes.startOutside();
  await late.ready();
  t.match(await late.client('join', token), { status: 0 }, 'a token from before the move admits a host');
  for (const daemon of [a, b, docker, late]) {
    await daemon.ready(3);
    t.notMatch(daemon.log(), CONFLICT);
  }
  await reaches((await nodes.addPod(docker)).namespace, pod.ip);
}

async function portsTakenAtBoot(t: Test, program: string): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const old = await releasedNodes(nodes, program);
  const pods = await Promise.all(old.map((daemon) => nodes.addPod(daemon)));
  const reboot = async (daemon: Daemon): Promise<Daemon> => {
    await daemon.stop('SIGKILL');
    await holdPort(daemon.host, 7946);
    return nodes.start(daemon.host);
  };
  const third = nodes.startProgram(program, nodes.addNode());
  await third.ready(2);
  const first = await reboot(third);
  await Promise.all([first, ...old].map((daemon) => daemon.ready(2)));
  for (const daemon of [first, ...old])
    t.notMatch(daemon.log(), CONFLICT, 'the signed port is accepted at once');

  await Promise.all([first, ...old].map((daemon) => daemon.stop('SIGKILL')));
  const both = await Promise.all(old.map(reboot));
  await Promise.all(both.map((daemon) => daemon.ready(1)));
  t.same(await portsOf(...both), [7956, 7956], 'Nodes that know only the old ports find each other');
  await reaches(pods[0]!.namespace, pods[1]!.ip);
}

async function closedFirewalls(t: Test, program: string): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const old = await releasedNodes(nodes, program);
  const hosts = [old[0].host, old[1].host, nodes.addNode()];
  for (const host of hosts) await firewall(host, '-A', '-j', 'DROP');
  const all = [await upgrade(nodes, old[0]), await upgrade(nodes, old[1]), nodes.start(hosts[2]!)];
  for (const daemon of all) await finding(daemon, /still uses the gossip port 7946/);
  await Promise.all(all.map((daemon) => daemon.ready(2)));
  t.same(await portsOf(...all), [7946, 7946, 7946], 'a new Node takes the port of the others');

  for (const host of hosts) await firewall(host, '-D', '-j', 'DROP');
  await until('all Nodes have moved', WAIT_MS, async () => !(await portsOf(...all)).includes(7946));
  const later = [await upgrade(nodes, all[0]!), nodes.start(nodes.addNode())];
  t.same(await portsOf(later[0]!), [7956], 'a restart keeps the new port');
  await Promise.all(later.map((daemon) => daemon.ready(3)));
  await all[1]!.stop();
  await nodes.startProgram(program, hosts[1]!, '--gossip-port', '7956').ready(3);
  await all[2]!.stop();
  await nodes.startProgram(program, hosts[2]!).ready(3);
  await later[0]!.ready(3);
  t.pass('a downgraded Node is a member at either port');
}

const SCENARIOS = [
  ['upgraded Nodes leave port 7946, and keep all members and tokens', rollingUpgrade],
  ['Nodes whose old port MetalLB has taken start at the new one', portsTakenAtBoot],
  ['a cluster whose firewalls block the new port keeps working, and grows', closedFirewalls],
] as const;
for (const [title, scenario] of SCENARIOS)
  rootTest(title, testbedProblem()?.message ?? buildProblem(RELEASE), (t) =>
    scenario(t, buildRelease(RELEASE)),
  );
