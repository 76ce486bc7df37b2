/**
 * A restart of overlayd is invisible except for the pause. Three hosts run nginx in front of a service, mesh
 * ports and held connections, while each daemon is restarted by SIGTERM or by kill -9.
 *
 * The soak suite sends both signals to each daemon. It also waits until the packet cores reset connections to
 * unknown backends, and keeps one daemon down for 30 s.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { ApiClient } from '../../agent/platform/api/client.ts';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { sleep, until } from '../../agent/clients/demo/process.ts';
import type { Background } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { doctorApi } from '../../agent/inspect/doctor/api.ts';
import { servicesApi } from '../../agent/overlay/services/api.ts';
import { DEAD_HOLD_MS } from '../../proto/state/replica/options.ts';
import { startDnsServer } from '../netns/support/overlay/gateway-dns.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { IS_SOAK, soakOk, withSoak } from '../soak.ts';
import { DriverHosts } from './driver-hosts.ts';
import { engineProblem } from './engine.ts';
import type { DockerContainer } from './engine.ts';
import { serve } from './mesh-clients.ts';
import type { Outcome, Plan } from './restart-child.ts';

const CHILD = fileURLToPath(new URL('restart-child.js', import.meta.url));
const WAIT_MS = 60_000;
const RECOVERY_MS = 2_000;
/**
 * The least downtime of each host in the soak suite. A query that arrives while a daemon stops is lost, and
 * nginx on the first host repeats it only after 5 s.
 */
const DOWNTIMES_MS = [5_000, 30_000, 0] as const;
/** `web` has two backends. `solo` is a service by its label, with one backend. */
const NAMES = ['proxy', 'web1', 'web2', 'web', 'solo'];
/** Mesh ports. */
const PORTS = { webEcho: 8080, soloEcho: 8081, webHttp: 8082 } as const;
/** The clients must leave the processors to the daemons, unless they measure. */
const PAUSE_MS = IS_SOAK ? 200 : 700;
/** The host and the signal of each restart. */
const RESTARTS = withSoak(
  [
    [1, 'SIGKILL'],
    [2, 'SIGTERM'],
    [0, 'SIGTERM'],
  ],
  [
    [1, 'SIGTERM'],
    [2, 'SIGKILL'],
    [0, 'SIGKILL'],
  ],
);

const NGINX = `
daemon off;
master_process off;
events {}
http {
  access_log off;
  resolver 127.0.0.11 valid=1s ipv6=off;
  resolver_timeout 1s;
  server {
    listen 8000;
    location / { set $upstream web; proxy_pass http://$upstream; proxy_connect_timeout 1s; }
  }
}
`;

class Client {
  readonly name: string;
  readonly #process: Background;
  readonly #targets: number;
  readonly #outcomes: Outcome[] = [];
  #parsedLength = 0;

  constructor(from: DockerContainer | Host, plan: Omit<Plan, 'pauseMs'>) {
    this.name = from.name;
    this.#process = from.spawn([process.execPath, CHILD, JSON.stringify({ ...plan, pauseMs: PAUSE_MS })]);
    this.#targets = plan.connections.length + plan.names.length + plan.urls.length;
  }

  outcomes(): readonly Outcome[] {
    for (const line of this.#process.log().slice(this.#parsedLength).split('\n').slice(0, -1)) {
      this.#parsedLength += line.length + 1;
      this.#outcomes.push(JSON.parse(line) as Outcome);
    }
    return this.#outcomes;
  }

  broken(): Outcome[] {
    return this.outcomes().filter(({ kind, error }) => kind === 'connection' && error !== undefined);
  }

  /** Whether every connection, name and URL has succeeded in an attempt that began after this time. */
  hasSucceeded(sinceMs: number): boolean {
    const [broken] = this.broken();
    if (broken !== undefined)
      throw new Error(`a connection of ${this.name} broke: ${JSON.stringify(broken)}`);
    const good = this.outcomes().filter(({ beganMs, error }) => beganMs >= sinceMs && error === undefined);
    return new Set(good.map(({ target }) => target)).size === this.#targets;
  }

  stop(): Promise<void> {
    return this.#process.stop();
  }
}

class Scene {
  readonly hosts: DriverHosts;
  /** One in a container of each host, and last one outside the cluster. */
  readonly clients: Client[] = [];
  /** For each host, the wall-clock periods from the signal until its next daemon was up. */
  readonly outages: { fromMs: number; toMs: number }[][] = [[], [], []];

  constructor(hosts: DriverHosts) {
    this.hosts = hosts;
  }

  async stop(index: number, signal: NodeJS.Signals): Promise<void> {
    this.outages[index]!.push({ fromMs: Date.now(), toMs: Infinity });
    await this.hosts.stopDaemon(index, signal);
  }

  /** Returns the time at which the daemon reported that it is up. */
  async start(index: number): Promise<number> {
    const daemon = this.hosts.startDaemon(index);
    const outage = this.outages[index]!.at(-1)!;
    outage.toMs = await until(`${daemon.host.name} is up`, WAIT_MS, () => {
      const times = daemon.log().matchAll(/"time":"([^"]+)".*"msg":"h\d is up"/g);
      return Array.from(times, ([, time = '']) => Date.parse(time)).find((ms) => ms > outage.fromMs);
    });
    return outage.toMs;
  }

  /** The states of the backends of a service, as one host lists them. */
  async backends(index: number, service: string): Promise<Record<string, string | undefined>> {
    const all = await new ApiClient(this.hosts.daemon(index).socket).ask(servicesApi.list);
    const members = all.find(({ name }) => name === service)?.members ?? [];
    return Object.fromEntries(members.map(({ container, state }) => [container, state]));
  }

  async seenAsDown(index: number): Promise<void> {
    const { name } = this.hosts.host(index);
    for (const daemon of this.hosts.daemons.filter(({ process: { running } }) => running)) {
      await until(`${daemon.host.name} sees that ${name} is down`, WAIT_MS, async () =>
        (await daemon.peers()).some((peer) => peer.name === name && peer.state === 'dead'),
      );
    }
  }

  async allSucceed(sinceMs: number): Promise<void> {
    for (const client of this.clients)
      await until(`everything works for ${client.name}`, WAIT_MS, () => client.hasSucceeded(sinceMs));
  }

  /**
   * The time after `upMs` until the last failed request began, or until the slowest target first succeeded.
   */
  recoveryMs(upMs: number): number {
    const times = this.clients.flatMap((client) => {
      const requests = client
        .outcomes()
        .filter(({ kind, beganMs }) => kind !== 'connection' && beganMs >= upMs);
      const firstSuccess = new Map<string, number>();
      for (const { target, endedMs, error } of requests)
        if (error === undefined && !firstSuccess.has(target)) firstSuccess.set(target, endedMs);
      return [...firstSuccess.values(), ...requests.flatMap(({ error, beganMs }) => (error ? beganMs : []))];
    });
    return Math.max(upMs, ...times) - upMs;
  }

  /** Queries on a host whose daemon was up, which got a response without addresses. */
  wrongResponses(index: number, sinceMs: number): Outcome[] {
    const isUp = ({ beganMs, endedMs }: Outcome): boolean =>
      beganMs >= sinceMs &&
      this.outages[index]!.every(({ fromMs, toMs }) => endedMs < fromMs || beganMs > toMs);
    return this.clients[index]!.outcomes()
      .filter(({ kind, error }) => kind === 'name' && error !== undefined && error !== 'timeout')
      .filter(isUp);
  }
}

async function setUp(t: Test): Promise<Scene> {
  const options = { hosts: 3, args: ['--log-format', 'json'], dockerd: { liveRestore: true } };
  const hosts = await DriverHosts.start(t, options);
  const scene = new Scene(hosts);
  const outside = hosts.testbed.addHost();
  await hosts.createNetwork('front', ['--subnet', '10.55.0.0/16'], ['--opt', 'mesh']);
  // This DNS server knows no name, so a query that overlayd does not answer fails.
  const dns = ['--dns', '127.0.0.1'];
  const web = [...dns, '--network-alias', 'web', '-p', `${PORTS.webEcho}:81`, '-p', `${PORTS.webHttp}:80`];
  const solo = ['--label', 'overlayd.service=solo', '-p', `${PORTS.soloEcho}:81`];
  const checked = ['--health-cmd', ':', '--health-interval', '10s', '--health-timeout', '5m'];
  const containers = await Promise.all([
    hosts.engine(0).run('proxy', 'front', { args: dns }),
    serve(hosts, 1, 'web1', [...web, ...solo, ...checked]),
    serve(hosts, 2, 'web2', web),
  ]);
  const [proxy, web1, web2] = containers;
  // If nothing listened, Docker 20.10 would not respond, and the clients would miss the failure.
  await Promise.all(containers.map((container) => startDnsServer(container, '127.0.0.1', 'refuse')));
  const config = join(hosts.host(0).scratch, 'nginx.conf');
  writeFileSync(config, NGINX);
  const nginx = proxy.spawn(['nginx', '-e', 'stderr', '-c', config, '-g', `pid ${config}.pid;`]);
  t.teardown(() => Promise.all([nginx, ...scene.clients].map((each) => each.stop())));

  const ingress = hosts.engines.map(({ host }) => host.ipv4);
  const urls = ingress.map((ip) => `http://${ip}:${PORTS.webHttp}/`);
  for (const [index, url] of urls.entries()) {
    await until(`host ${index} knows both backends`, WAIT_MS, async () => {
      const states = await scene.backends(index, 'web');
      return states['web1'] === 'healthy' && states['web2'] === 'running';
    });
    const answers = new Set<string>();
    await until(`${url} leads to both backends`, WAIT_MS, async () => {
      answers.add((await outside.exec(['curl', '-s', '-m2', url])).stdout.trim());
      return answers.has('web1') && answers.has('web2');
    });
  }
  const listed = await new ApiClient(hosts.daemon(0).socket).ask(servicesApi.list);
  const [webIp, soloIp] = ['web', 'solo'].map(
    (name) => listed.find((each) => each.name === name)!.addresses![0],
  );
  const inside = [web1.ipv4, web2.ipv4, soloIp, webIp, webIp, webIp].map((ip) => `${ip}:81`);
  for (const container of containers) {
    const urlsInside = container === proxy ? ['http://127.0.0.1:8000/', `http://${soloIp}/`] : [];
    scene.clients.push(new Client(container, { connections: inside, names: NAMES, urls: urlsInside }));
  }
  const meshPorts = [PORTS.soloEcho, PORTS.webEcho, PORTS.webEcho];
  const connections = ingress.flatMap((ip) => meshPorts.map((port) => `${ip}:${port}`));
  scene.clients.push(new Client(outside, { connections, names: [], urls }));
  await scene.allSucceed(0);
  await until('ARP in a container outlasts a restart', WAIT_MS, async () => {
    return (await proxy.exec(['cat', '/proc/sys/net/ipv4/neigh/eth0/mcast_solicit'])).stdout.trim() === '30';
  });
  return scene;
}

async function imageLabels(t: Test, scene: Scene): Promise<void> {
  const engine = scene.hosts.engine(0);
  const api = new ApiClient(scene.hosts.daemon(0).socket);
  await engine.docker('commit', '--pause=false', '-c', 'LABEL overlayd.service=dbs', 'proxy', 'labelled:1');
  const run = (name: string, ...args: string[]): Promise<string> =>
    engine.docker('run', '-d', '--name', name, '--network', 'front', ...args, 'labelled:1');
  await run('stranger');
  const finding = await until('the doctor names the label', WAIT_MS, async () =>
    (await api.ask(doctorApi.findings)).find(({ check }) => check === 'labels'),
  );
  t.match(finding, { what: /"stranger".*overlayd\.service="dbs"/, cure: /overlayd\.image-labels=trust/ });
  await run('trusted', '--label', 'overlayd.image-labels=trust');
  await until(
    'the trusted container joins',
    WAIT_MS,
    async () => 'trusted' in (await scene.backends(0, 'dbs')),
  );
  t.strictSame(await scene.backends(0, 'dbs'), { trusted: 'running' });
  await engine.docker('rm', '-f', 'stranger', 'trusted');
}

async function restart(
  t: Test,
  scene: Scene,
  index: number,
  signal: NodeJS.Signals,
  downMs = 0,
): Promise<void> {
  const stoppedMs = Date.now();
  await scene.stop(index, signal);
  await scene.seenAsDown(index);
  if (index === 1) {
    await until(
      'its backend is marked',
      WAIT_MS,
      async () => (await scene.backends(0, 'web'))['web1'] === 'gone',
    );
    const url = `http://${scene.hosts.host(0).ipv4}:${PORTS.webHttp}/`;
    const sinceMs = Date.now();
    await until('new connections go to the other backend', WAIT_MS, () => {
      const requests = scene.clients[3]!.outcomes().filter(
        (each) => each.target === url && each.beganMs > sinceMs,
      );
      return requests.length >= 5 && requests.slice(-5).every(({ answer }) => answer === 'web2');
    });
  }
  await sleep(Math.max(0, stoppedMs + downMs - Date.now()));
  const upMs = await scene.start(index);
  await scene.allSucceed(upMs + (IS_SOAK ? 2 * RECOVERY_MS : 0));
  const recoveryMs = scene.recoveryMs(upMs);
  const figures = `down for ${upMs - stoppedMs} ms, all requests succeed ${recoveryMs} ms after it is up`;
  soakOk(t, recoveryMs <= RECOVERY_MS, `host ${index}, ${signal}: ${figures}`);
}

/**
 * Packages are upgraded on two hosts at once: overlayd returns before Docker does, and before the other host.
 */
async function restartTwoWithoutDocker(t: Test, scene: Scene): Promise<void> {
  await Promise.all([0, 1].map((index) => scene.hosts.engine(index).stopDockerd()));
  await Promise.all([scene.stop(0, 'SIGKILL'), scene.stop(1, 'SIGTERM')]);
  const upMs = await scene.start(0);
  await until('the first host resolves all names while the second is down', WAIT_MS, () => {
    const answered = scene.clients[0]!.outcomes().filter(({ beganMs, answer }) => beganMs > upMs && answer);
    return NAMES.every((name) => answered.some(({ target }) => target === name));
  });
  await scene.allSucceed(await scene.start(1));
  await until('the health of its backend is announced without Docker', WAIT_MS, async () => {
    return (await scene.backends(2, 'solo'))['web1'] === 'healthy';
  });
  t.strictSame(await scene.backends(1, 'web'), { web1: 'healthy', web2: 'running' });
}

const problem = testbedProblem()?.message ?? engineProblem() ?? missing(['nginx', 'curl']);

rootTest('connections and names survive the restart of each daemon', problem, async (t) => {
  const scene = await setUp(t);
  const beganMs = Date.now();
  await t.test("an image's label does not put its containers into a service", (sub) =>
    imageLabels(sub, scene),
  );
  if (IS_SOAK) await sleep(DEAD_HOLD_MS);
  for (const [index, signal] of RESTARTS)
    await restart(t, scene, index, signal, IS_SOAK ? DOWNTIMES_MS[index] : 0);
  await restartTwoWithoutDocker(t, scene);
  for (const client of scene.clients)
    t.strictSame(client.broken(), [], `no connection of ${client.name} broke`);
  for (const index of scene.outages.keys())
    t.strictSame(
      scene.wrongResponses(index, beganMs),
      [],
      `host ${index} resolved all names while it was up`,
    );
});
