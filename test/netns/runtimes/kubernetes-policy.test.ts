/**
 * NetworkPolicy and the names of pods, with real daemons. A fake API server, plain namespaces and DNAT rules
 * stand in for Kubernetes.
 */
import tap from 'tap';
import type { Test } from 'tap';
import type { Container, Daemon, Host } from '../../../agent/clients/demo/hosts.ts';
import { until } from '../../../agent/clients/demo/process.ts';
import { doctorApi } from '../../../agent/inspect/doctor/api.ts';
import { STAND_INS } from '../../../proto/policy/classes.ts';
import {
  podObject,
  serviceObject,
  sliceObject,
  uidOf,
} from '../../agent/runtimes/kubernetes/policy-objects.ts';
import type { TestPod } from '../../agent/runtimes/kubernetes/policy-objects.ts';
import {
  CONTAINER_PORTS,
  POD_PORTS,
  SERVICE_PORT_OFFSET,
  probeMatrix,
} from '../../kubernetes/policy-matrix.ts';
import type { MatrixPod } from '../../kubernetes/policy-matrix.ts';
import { Probe } from '../../kubernetes/probe.ts';
import { expectMatch } from '../../match.ts';
import { policyObject } from '../../model/network-policy.ts';
import type { World } from '../../model/network-policy.ts';
import { withSoak } from '../../soak.ts';
import { ANSWER_MS } from '../support/traffic/answers.ts';
import { AttachClient, addNamespace, ipOf, resolve } from '../support/runtimes/attached.ts';
import { WAIT_MS, apiOf } from '../support/cluster/closed-hosts.ts';
import { FAST_PATH_PROGRAMS } from '../support/datapath/fast-path-hosts.ts';
import { netnsTest } from '../support/guard.ts';
import { KubernetesNodes, attachPod } from '../support/runtimes/kubernetes-nodes.ts';
import { LOGGED } from '../support/hosts/unit-hosts.ts';

tap.setTimeout(900_000);

const SUBNET = '10.244.0.0/16';
const GATEWAY = '10.244.0.1';
const NODE_PORT = 30_080;
const PRIMARY = '10.96.1.3';
const app = (name: string): { matchLabels: { app: string } } => ({ matchLabels: { app: name } });

const WORLD: World = {
  namespaces: { shop: {}, dev: { team: 'dev' } },
  policies: [
    policyObject('shop', 'db', {
      podSelector: app('db'),
      ingress: [
        { from: [{ podSelector: app('api') }, { podSelector: app('web') }], ports: [{ port: 'tcp-80' }] },
        { from: [{ namespaceSelector: { matchLabels: { team: 'dev' } } }], ports: [{ protocol: 'UDP' }] },
      ],
    }),
    policyObject('shop', 'web', {
      podSelector: app('web'),
      policyTypes: ['Egress'],
      egress: [{ to: [{ podSelector: app('api') }], ports: [{ port: 80, endPort: 81 }] }],
    }),
  ],
};

interface Pod extends MatrixPod, TestPod {
  readonly place: Container;
  readonly daemon: number;
}

class Cluster {
  readonly nodes: KubernetesNodes;
  readonly daemons: Daemon[] = [];
  readonly #args: readonly string[];
  #pods = 0;

  constructor(nodes: KubernetesNodes, fastPath: string) {
    this.nodes = nodes;
    this.#args = ['--pod-subnet', SUBNET, '--fast-path', fastPath];
  }

  async start(index: number, host: Host): Promise<void> {
    const daemon = (this.daemons[index] = this.nodes.start(host, ...this.#args));
    await daemon.ready();
  }

  /** The pod's server listens before the pod has an interface. */
  async createPod(daemon: number, namespace: string, name: string): Promise<Omit<Pod, 'ip' | 'ips'>> {
    const place = addNamespace(this.daemons[daemon]!.host, name);
    const probe = Probe.start(place, [80, 81]);
    await probe.clients();
    const clusterIp = `10.96.0.${++this.#pods}`;
    return {
      namespace,
      name,
      labels: { app: name },
      ports: CONTAINER_PORTS,
      probe,
      place,
      daemon,
      clusterIp,
    };
  }

  async add(pod: Omit<Pod, 'ip' | 'ips'>): Promise<Pod> {
    const ip = await attachPod(this.daemons[pod.daemon]!, pod.place, pod);
    return { ...pod, ip, ips: [ip] };
  }

  async startPod(daemon: number, namespace: string, name: string): Promise<Pod> {
    const created = await this.createPod(daemon, namespace, name);
    this.nodes.server.put('pods', podObject({ ...created, ips: [] }));
    const pod = await this.add(created);
    this.nodes.server.put('pods', podObject(pod));
    return pod;
  }

  async exposeAlone(pod: Pod): Promise<void> {
    const { namespace, name, clusterIp, ip } = pod;
    const ports = POD_PORTS.map((each) => ({ ...each, port: each.port + SERVICE_PORT_OFFSET }));
    this.nodes.server.put('services', serviceObject(namespace, name, { clusterIPs: [clusterIp], ports }));
    this.nodes.server.put('endpointslices', sliceObject(namespace, name, POD_PORTS, [ip]));
    await this.addNatRules(
      POD_PORTS.map(
        ({ protocol, port }) =>
          `-A PREROUTING -d ${clusterIp} -p ${protocol} --dport ${port + SERVICE_PORT_OFFSET} -j DNAT --to-destination ${ip}:${port}`,
      ),
    );
  }

  async addNatRules(rules: readonly string[]): Promise<void> {
    for (const { host } of this.daemons) {
      const input = `*nat\n${rules.join('\n')}\nCOMMIT\n`;
      const { status, stderr } = await host.exec(['iptables-restore', '-w', '--noflush'], undefined, input);
      if (status !== 0) throw new Error(stderr);
    }
  }
}

/**
 * Uses the connection that the previous call has left open. Returns its source port, or undefined if it gets
 * no answer.
 */
async function talk(probe: Probe, to: string, timeoutMs = ANSWER_MS): Promise<number | undefined> {
  const request = { to, port: 80, mebibytes: 0, timeoutMs };
  return (await probe.order('download', request).catch(() => undefined))?.sourcePort;
}

/** The node gets the Pod only after ADD has given up waiting for it. */
async function startUnknownPod(t: Test, cluster: Cluster, allowed: Pod, forbidden: Pod): Promise<Pod> {
  const db = await cluster.add(await cluster.createPod(0, 'shop', 'db'));
  const answers = await Promise.all([
    db.probe.ask({ to: allowed.ip, port: 80, protocol: 'UDP' }),
    allowed.probe.ask({ to: db.ip, port: 80 }),
    forbidden.probe.ask({ to: db.ip, port: 80 }),
  ]);
  t.strictSame(
    answers,
    [undefined, undefined, undefined],
    'a pod that the API server has not reported is closed',
  );
  const findings = await apiOf(cluster.daemons[0]!).ask(doctorApi.findings);
  expectMatch(
    t,
    findings.filter(({ what }) => what.includes('db.shop')),
    [{ check: 'kubernetes-policy', what: /has not reported the pod/ }],
    'the doctor names the pod once',
  );
  const knocking = forbidden.probe.ask({ to: db.ip, port: 80, timeoutMs: 4_000 });
  cluster.nodes.server.put('pods', podObject(db));
  await allowed.probe.reach({ to: db.ip, port: 80 });
  await knocking;
  t.strictSame(await db.probe.clients(), [allowed.ip], 'only the allowed client has ever reached the pod');
  return db;
}

async function checkNodeTraffic(t: Test, cluster: Cluster, db: Pod, web: Pod, api: Pod): Promise<void> {
  const [own, other] = cluster.daemons.map(({ host }) => Probe.start(host));
  await own!.reach({ to: db.ip, port: 81 });
  t.equal(await other!.ask({ to: db.ip, port: 81 }), undefined, "the pod's own node passes, and no other");

  const { host } = cluster.daemons[0]!;
  const { ipv4 } = host;
  const ports = [{ port: 80, nodePort: NODE_PORT }];
  const { server } = cluster.nodes;
  server.put('services', serviceObject('shop', 'public', { clusterIPs: ['10.96.1.2'], ports }));
  server.put('endpointslices', sliceObject('shop', 'public', ports, [api.ip]));
  const backends = [`${api.ip}:80`, `${db.ip}:81`, `${web.ip}:80`];
  await cluster.addNatRules([
    `-A PREROUTING -d ${ipv4} -p tcp --dport ${NODE_PORT}:${NODE_PORT + 2} -j MARK --or-mark 0x4000`,
    ...backends.map(
      (to, i) => `-A PREROUTING -d ${ipv4} -p tcp --dport ${NODE_PORT + i} -j DNAT --to-destination ${to}`,
    ),
    '-I POSTROUTING -m mark --mark 0x4000/0x4000 -j MASQUERADE',
  ]);
  const nodePort = { to: ipv4, port: NODE_PORT };
  await web.probe.reach(nodePort, 'api');

  const outsideHost = host.testbed.addHost();
  const outside = Probe.start(outsideHost);
  const [toIsolated, toOpen] = [1, 2].map((i) => ({ to: ipv4, port: NODE_PORT + i }));
  t.equal((await outside.reach(toOpen!, 'web')).client, outsideHost.ipv4, 'a local pod sees the real client');
  t.equal((await db.probe.reach(toOpen!, 'web')).client, STAND_INS[4], 'but not that of a pod');
  t.equal((await db.probe.reach(toIsolated!, 'db')).client, ipv4, 'an isolated pod reaches itself');
  t.strictSame(
    await Promise.all([outside, api.probe].map((client) => client.ask(toIsolated!))),
    [undefined, undefined],
    "the clients of a NodePort do not pass as the pod's own node",
  );

  server.put('endpointslices', sliceObject('shop', 'public', ports, [api.ip, db.ip]));
  await until('the NodePort is closed', WAIT_MS, async () => !(await web.probe.ask(nodePort)));
  t.pass('a pod with egress rules reaches a NodePort only while all its backends are allowed');
}

/** The DNAT rules stay, so only the policy can stop a new connection. Returns the source port of `talk`. */
async function checkFailover(t: Test, cluster: Cluster, web: Pod, api: Pod): Promise<number> {
  const { server } = cluster.nodes;
  const ports = [{ port: 80 }];
  server.put('services', serviceObject('shop', 'primary', { clusterIPs: [PRIMARY], ports }));
  server.put('endpointslices', sliceObject('shop', 'primary', ports, [api.ip]));
  await cluster.addNatRules([`-A PREROUTING -d ${PRIMARY} -j DNAT --to-destination ${api.ip}`]);
  const request = { to: PRIMARY, port: 80 };
  await web.probe.reach(request, 'api');
  const running = (await talk(web.probe, PRIMARY)) ?? 0;
  server.put('endpointslices', sliceObject('shop', 'primary', ports, []));
  await until('the ClusterIP is closed', WAIT_MS, async () => !(await web.probe.ask(request)));
  t.equal(
    await talk(web.probe, PRIMARY),
    running,
    'a connection continues when its backend leaves the Service',
  );
  t.equal(await web.probe.ask(request), undefined, 'its packets open the ClusterIP for no other connection');
  server.delete('services', 'shop/primary');
  return running;
}

async function checkCommands(t: Test, daemon: Daemon): Promise<void> {
  const output = async (...args: string[]): Promise<string> => (await daemon.client(...args)).stdout;
  const [api, db] = ['api', 'db'].map((name) => `${name}.shop.pod.cluster.local`) as [string, string];
  const rule = /NetworkPolicy shop\/db, ingress rule 1/;
  t.match(await output('policy', 'ls', 'pods'), rule, 'policy ls names the rule');
  t.match(await output('explain', api, db, '--port', '80'), rule, 'explain names the rule');
  t.match(
    await output('explain', api, db, '--port', '81'),
    /isolated by NetworkPolicy shop\/db/,
    'explain names the isolating policy',
  );
  t.match(await output('flows', db), rule, 'flows names the rule');
  t.match(
    await output('flows', '--denied'),
    /isolated by NetworkPolicy shop\/web/,
    'flows names the isolating policy',
  );
}

/** A container that is no pod has its rules from labels, and reaches the ready pods of a Service by name. */
async function checkContainer(t: Test, cluster: Cluster, web: Pod, api: Pod, tool: Pod): Promise<void> {
  const { server } = cluster.nodes;
  const place = addNamespace(cluster.daemons[0]!.host, 'legacy');
  const probe = Probe.start(place, [80]);
  const allow = 'tool.dev.pod.cluster.local:80';
  // A container must not pass as a pod by taking the pod's UID as a name.
  const request = { network: 'pods', allow, groups: uidOf(api) };
  const ip = ipOf(await new AttachClient(cluster.daemons[0]!.socket).attach(place, request));
  await tool.probe.reach({ to: ip, port: 80 });
  t.equal(await api.probe.ask({ to: ip, port: 80 }), undefined, "a container's own rules apply to pods");

  const addressOf = (name: string): Promise<string> => resolve(place, GATEWAY, `${name}.cluster.local`);
  const dbIp = await addressOf('db.shop.pod');
  t.match(dbIp, /^10\.244\./, 'a container resolves the name of a pod');
  t.equal(await probe.ask({ to: dbIp, port: 80 }), undefined, 'no selector matches a container');

  server.put('endpointslices', sliceObject('shop', 'front', POD_PORTS, [web.ip, api.ip]));
  const vip = await until('the Service has a virtual IP', WAIT_MS, async () => {
    const address = await addressOf('front.shop.svc');
    return /^10\.244\.(17[6-9]|18\d|19[01])\./.test(address) && address;
  });
  for (const { name } of [web, api]) await probe.reach({ to: vip, port: 80 }, name);
  const running = await talk(probe, vip);
  for (const ready of [web, undefined, api]) {
    const unready = [web, api].filter((pod) => pod !== ready).flatMap(({ ips }) => ips);
    server.put('endpointslices', sliceObject('shop', 'front', POD_PORTS, ready?.ips ?? [], unready));
    const title = `${ready?.name ?? 'no pod'} gets the new connections`;
    await until(title, WAIT_MS, async () => {
      const answers = await Promise.all(Array.from({ length: 20 }, () => probe.ask({ to: vip, port: 80 })));
      return answers.every((answer) => answer?.server === ready?.name);
    });
    t.equal(await talk(probe, vip), running ?? 0, `${title}, and a running connection continues`);
  }
}

async function check(t: Test, fastPath: string, isEncrypted: boolean): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const { server } = nodes;
  if (!isEncrypted) nodes.encrypted = false;
  const cluster = new Cluster(nodes, fastPath);
  for (const [name, labels] of Object.entries(WORLD.namespaces))
    server.put('namespaces', { metadata: { name, labels } });
  for (const policy of WORLD.policies) server.put('networkpolicies', policy);
  for (const index of [0, 1]) {
    const host = nodes.addNode();
    const status = { addresses: [{ type: 'InternalIP', address: host.ipv4 }] };
    server.put('nodes', { ...server.get('nodes', host.name)!, status });
    await cluster.start(index, host);
  }
  const web = await cluster.startPod(0, 'shop', 'web');
  const api = await cluster.startPod(1, 'shop', 'api');
  const tool = await cluster.startPod(1, 'dev', 'tool');
  const db = await startUnknownPod(t, cluster, api, tool);
  const pods = [web, api, tool, db];
  for (const pod of pods) await cluster.exposeAlone(pod);
  const expected = { allowed: 66, denied: 30, wrong: [] };
  t.strictSame(await probeMatrix(WORLD, pods), expected, 'all pairs agree with the model');
  await checkCommands(t, cluster.daemons[1]!);

  // The ClusterIP has an allowed and a forbidden backend, and kube-proxy chooses the forbidden one.
  const mixed = { to: '10.96.1.1', port: 80 };
  server.put(
    'services',
    serviceObject('shop', 'mixed', {
      clusterIPs: [mixed.to],
      ports: [{ port: 80 }, { name: 'b', port: 81 }],
    }),
  );
  server.put(
    'endpointslices',
    sliceObject('shop', 'mixed', [{ port: 80 }, { name: 'b', port: 81 }], [api.ip, tool.ip]),
  );
  await cluster.addNatRules([
    `-A PREROUTING -d ${mixed.to} -p tcp --dport 80 -j DNAT --to-destination ${tool.ip}`,
    `-A PREROUTING -d ${mixed.to} -p tcp --dport 81 -j DNAT --to-destination ${api.ip}`,
  ]);
  await web.probe.reach({ ...mixed, port: 81 }, 'api');
  t.equal(await web.probe.ask(mixed), undefined, 'egress rules judge the backend that kube-proxy has chosen');
  await checkNodeTraffic(t, cluster, db, web, api);
  await checkContainer(t, cluster, web, api, tool);

  const viaService = await checkFailover(t, cluster, web, api);
  const running = await talk(api.probe, db.ip);
  const oldPod = cluster.daemons[1]!;
  await cluster.start(1, oldPod.host);
  await until('the new pod is up', WAIT_MS, () => cluster.daemons[1]!.log().includes(' is up'));
  await oldPod.stop();
  t.match(cluster.daemons[1]!.log(), LOGGED.takenOver);
  t.notMatch(cluster.daemons[1]!.log(), LOGGED.trouble, 'unchanged policies do not cut a handover short');

  await server.stop();
  for (const [index, daemon] of cluster.daemons.entries()) {
    await daemon.stop('SIGKILL');
    await cluster.start(index, daemon.host);
  }
  t.strictSame(
    await probeMatrix(WORLD, pods),
    expected,
    'a restart without the API server changes no verdict',
  );
  t.equal(await talk(api.probe, db.ip), running ?? 0, 'a running connection outlasts the restart');
  t.equal(await talk(web.probe, PRIMARY), viaService, 'so does a connection via a deleted Service');

  await nodes.startApiServer();
  server.put('pods', podObject({ ...api, labels: {} }));
  await until('explain denies the client', 2 * WAIT_MS, async () => {
    const explain = ['explain', api.ip, db.ip, '--port', '80', '--expect', 'deny'];
    return (await cluster.daemons[1]!.client(...explain)).status === 0;
  });
  await until('the connection has ended', WAIT_MS, async () => !(await talk(api.probe, db.ip, 2_000)));
  t.pass('a change of labels ends a running connection');
  await until(
    'the other connection has ended',
    WAIT_MS,
    async () => !(await talk(web.probe, PRIMARY, 2_000)),
  );
  t.pass('a connection via a deleted Service ends when its backend is no longer allowed');
  t.ok(await tool.probe.reach({ to: db.ip, port: 80, protocol: 'UDP' }), 'other clients keep their rights');
}

// The fast path carries traffic between Nodes only without encryption. The gate runs the default in
// test/kubernetes.
const VARIANTS = withSoak(
  [['on', false]],
  [
    ['on', true],
    ['off', true],
  ],
);
for (const [fastPath, isEncrypted] of VARIANTS)
  netnsTest(
    `NetworkPolicy is enforced, with the fast path ${fastPath} and encrypted=${isEncrypted}`,
    FAST_PATH_PROGRAMS,
    (t) => check(t, fastPath, isEncrypted),
  );
