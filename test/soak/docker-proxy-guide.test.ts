/**
 * Runs the commands and files of the guide "A reverse proxy for all hosts" as they are printed, and with them
 * examples/proxy. A third machine of the test bed is the DNS provider and the client. It also stands in for
 * Let's Encrypt, with Caddy's ACME server and a local root certificate.
 */
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { ACME_SERVER, rootCertificateOf, startAcmeServer } from '../docker/acme-server.ts';
import {
  IMPORT_NGINX,
  bareHostsProblem,
  outputOf,
  save,
  shell,
  shellOf,
  startBareHosts,
  untilPrinted,
} from '../docker/bare-hosts.ts';
import type { HostName } from '../docker/bare-hosts.ts';
import { prepareDeploying, sshProblem } from '../docker/bare-ssh.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { typed } from '../docker/terminal.ts';
import { importImage, programsProblem } from '../docker/proxy-images.ts';
import { NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { nft } from '../netns/support/overlay/gateway-host.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { tokenIn } from '../netns/support/cluster/tokens.ts';
import { dnsProviderProblem, startDnsProvider } from './dns-provider.ts';

const PAGE = 'docs/guides/proxy.md';
const WAIT_MS = 180_000;
const SITE = 'app.example.org';
const NAMES = ['a', 'b'] as const;
/** With a fair choice between two replicas, one gets all these requests once in 500 billion runs. */
const REQUESTS = 40;
/** The commands that are repeated until they print what the page promises. */
const PROMISED = new Map([
  [`https://${SITE}/`, /^Hello from (\w{12})\nHello from (?!\1)\w{12}\n$/],
  [
    'query=app_ready',
    /^(?=.*"host":"a")(?=.*"host":"b")(?=.*"container":"proxy-app-\d")(?=.*"service":"app")/,
  ],
  ['http://127.0.0.1:8000/', /^on-b$/],
]);

type Hosts = Record<HostName, SystemdHost>;

const read = (path: string): string => readFileSync(new URL(path, PROGRAM_ROOT), 'utf8');
const section = (heading: string): DocumentedCommands => new DocumentedCommands(PAGE, heading);

/** Only host a has the project. */
function saveInProject({ a }: Hosts, name: string, text: string): void {
  save(a, join('proxy', name), text);
}

const deploy = ({ a }: Hosts): Promise<string> => shell(a, 'cd proxy && overlayd deploy --yes');
const containersOf = (service: string): string =>
  `$(docker ps -q -f label=com.docker.compose.service=${service})`;

/** The text in backquotes that contains `part`, in a sentence of the page. */
function inlineCode(part: string): string {
  const prose = read(PAGE).replaceAll(/^```.*?^```/gms, '');
  const found = prose.split('`').find((text, index) => index % 2 === 1 && text.includes(part));
  if (found === undefined) throw new Error(`${PAGE} does not mention ${part}`);
  return found;
}

async function type(t: Test, hosts: Hosts, commands: DocumentedCommands): Promise<void> {
  for (const [name, line] of commands.prompted()) {
    const host = hosts[name as HostName];
    const [, promised] = [...PROMISED].find(([part]) => line.includes(part)) ?? [];
    const command = `export CURL_CA_BUNDLE=$PWD/root.crt no_proxy='*'; cd proxy; ${line}`;
    if (promised === undefined) t.comment(await typed(shellOf(host), command));
    else await untilPrinted(host, command, promised);
    t.pass(`${name}: ${line}`);
  }
}

/** The machine outside the cluster. */
class Outside {
  readonly machine: Host;
  readonly rootCertificate: string;
  readonly #hosts: Hosts;

  constructor(hosts: Hosts) {
    this.machine = hosts.a.host.testbed.addHost();
    this.rootCertificate = rootCertificateOf(this.machine);
    this.#hosts = hosts;
  }

  /** Returns the project's file .env. */
  async startServers(): Promise<string> {
    const { ipv4 } = this.machine;
    const addresses = { [SITE]: NAMES.map((name) => this.#hosts[name].host.ipv4), [ACME_SERVER]: [ipv4] };
    const variables = await startDnsProvider(this.machine, addresses);
    await startAcmeServer(this.machine, ipv4);
    return variables;
  }

  /** A command that prints one line: the page of the site, or the error. */
  curl(scheme: string, port: number, path = '/', via: HostName = 'a'): string {
    return `echo "page:" $(curl ${this.#flags(port, via)} ${scheme}://${SITE}:${port}${path} 2>&1)`;
  }

  #flags(port: number, via: HostName): string {
    const address = this.#hosts[via].host.ipv4;
    return `-sS -m 30 --noproxy '*' --cacert ${this.rootCertificate} --resolve ${SITE}:${port}:${address}`;
  }

  /** Waits until the host presents a valid certificate, and returns its serial number. */
  serialNumber(via: HostName): Promise<string> {
    const curl = `curl ${this.#flags(443, via)} -w '%{certs}' https://${SITE}/`;
    return until(`${via} has a valid certificate`, WAIT_MS, async () => {
      const { status, stdout } = await this.machine.exec(['sh', '-c', curl], WAIT_MS);
      return status === 0 && /^Serial Number:(.+)/m.exec(stdout)?.[1];
    });
  }

  /** Waits until requests in a row get exactly these pages. */
  async untilResponses(via: HostName, pages: readonly string[]): Promise<void> {
    const curl = this.curl('https', 443, '/', via).replace('-m 30', '-m 3');
    await until(`${via} responds with ${pages.join(' and ')}`, WAIT_MS, async () => {
      return (await this.responses(curl)).join() === pages.toSorted().join();
    });
  }

  /** The different responses to requests in a row. */
  async responses(curl: string): Promise<string[]> {
    const { stdout } = await this.machine.exec(
      ['sh', '-c', `for _ in $(seq ${REQUESTS}); do ${curl}; done`],
      WAIT_MS,
    );
    return pagesIn(stdout);
  }
}

function pagesIn(output: string): string[] {
  return [...new Set(Array.from(output.matchAll(/^page: ?(.*)\n/gm), ([, page = '']) => page))].sort();
}

async function prepare(hosts: Hosts, outside: Outside): Promise<void> {
  saveInProject(hosts, '.env', await outside.startServers());
  await prepareDeploying(hosts, NEWEST_COMPOSE);
  for (const host of Object.values(hosts)) {
    copyFileSync(outside.rootCertificate, join(host.directory, 'root.crt'));
    await shell(host, `rm -f /etc/resolv.conf && echo nameserver ${outside.machine.ipv4} >/etc/resolv.conf`);
    await shell(host, 'apt install ./overlayd_*.deb');
  }
  await shell(hosts.b, `overlayd join ${tokenIn(await shell(hosts.a, 'overlayd init'))}`);
  await shell(hosts.a, IMPORT_NGINX);
  for (const program of ['traefik', 'prometheus', 'caddy'] as const)
    await importImage(hosts.a, program, outside.rootCertificate);
  await importImage(hosts.b, 'traefik', outside.rootCertificate);
}

/** The page of the host's replica. */
async function pageOf(host: SystemdHost): Promise<string> {
  return (await shell(host, `echo Hello from ${containersOf('app')}`)).trim();
}

const pagesOf = (hosts: Hosts): Promise<string[]> => Promise.all(NAMES.map((name) => pageOf(hosts[name])));

/** Deploys `file`, which changes `service`, while a client sends requests to both hosts. */
async function checkUpdate(
  t: Test,
  hosts: Hosts,
  outside: Outside,
  service: string,
  file: string,
): Promise<void> {
  const ids = (): Promise<string[]> =>
    Promise.all(NAMES.map((name) => shell(hosts[name], `echo ${containersOf(service)}`)));
  const [idsBefore, pagesBefore] = [await ids(), await pagesOf(hosts)];
  const requests = NAMES.map((via) => outside.curl('https', 443, '/', via)).join('; ');
  const client = outside.machine.spawn(['sh', '-c', `while sleep 0.05; do ${requests}; done`]);
  t.teardown(() => client.stop());
  const untilSeen = (pages: readonly string[]): Promise<boolean> =>
    until('both replicas have responded', WAIT_MS, () => pages.every((page) => client.log().includes(page)));
  await untilSeen(pagesBefore);

  saveInProject(hosts, 'compose.yaml', file);
  await type(t, hosts, section('Update the application'));
  const pagesAfter = await pagesOf(hosts);
  await untilSeen(pagesAfter);
  await client.stop();
  t.strictSame(
    new Set(await ids()).intersection(new Set(idsBefore)),
    new Set(),
    `both hosts have a new ${service}`,
  );
  t.strictSame(pagesIn(client.log()), [...new Set([...pagesBefore, ...pagesAfter])].sort());
}

/**
 * The ACME server's certificates last 12 hours. Traefik renews such a certificate at its next check, which it
 * makes once a day and when it starts.
 */
async function checkLoss(t: Test, hosts: Hosts, outside: Outside, lost: HostName): Promise<void> {
  const remaining = lost === 'a' ? 'b' : 'a';
  const { namespace } = hosts[lost].host;
  await nft(
    namespace,
    `table inet cut {
      chain in { type filter hook prerouting priority -500; iifname eth0 drop; }
      chain out { type filter hook postrouting priority 500; oifname eth0 drop; }
    }`,
  );
  await untilPrinted(hosts[remaining], 'overlayd services inspect app', /^(?![^]*healthy[^]*healthy)/);
  await outside.untilResponses(remaining, [await pageOf(hosts[remaining])]);
  t.pass(`${remaining} serves the site alone`);

  const before = await outside.serialNumber(remaining);
  await shell(hosts[remaining], `${inlineCode('docker restart')} ${containersOf('traefik')}`);
  await until(
    'the certificate is renewed',
    WAIT_MS,
    async () => (await outside.serialNumber(remaining)) !== before,
  );
  t.pass(`${remaining} renews its certificate alone`);

  await nft(namespace, 'delete table inet cut');
  for (const via of NAMES) await outside.untilResponses(via, await pagesOf(hosts));
  t.pass('both hosts use both replicas again');
}

/** Routes one path to a server on the network of host b, and another to a server behind a VPN's container. */
async function checkUnlisted(t: Test, hosts: Hosts, outside: Outside): Promise<void> {
  const server = (name: string, network: string): string =>
    `docker run -d --name ${name} --network ${network} busybox sh -c 'mkdir /www; echo ${name} >/www/${name}; httpd -f -p 8123 -h /www'`;
  const route = (name: string): string[] => [
    inlineCode('traefik.enable'),
    `traefik.http.routers.${name}.rule=Host(\`${SITE}\`) && Path(\`/${name}\`)`,
  ];

  await shell(hosts.b, server('home', 'host'));
  const url = inlineCode('server.url')
    .replace('NAME', 'home')
    .replace('HOST:PORT', `${hosts.b.host.ipv4}:8123`);
  const override = { services: { traefik: { labels: [...route('home'), url] } } };
  saveInProject(hosts, 'compose.override.yaml', JSON.stringify(override));
  await deploy(hosts);

  const labels = [...route('shared'), 'traefik.http.services.shared.loadbalancer.server.port=8123'];
  const flags = labels.map((label) => `--label '${label}'`).join(' ');
  await shell(hosts.b, `docker run -d --name vpn --network web ${flags} busybox sleep 86400`);
  await shell(hosts.b, server('shared', 'container:vpn'));

  for (const name of ['home', 'shared']) {
    const curl = outside.curl('https', 443, `/${name}`);
    await until(
      curl,
      WAIT_MS,
      async () => (await outside.machine.exec(['sh', '-c', curl])).stdout === `page: ${name}\n`,
    );
    t.strictSame(await outside.responses(curl), [name]);
  }
  await shell(hosts.b, 'docker rm -f home shared vpn');
}

/** Prometheus runs as nobody, and keeps its mount during the restart. */
async function checkGroup(t: Test, hosts: Hosts): Promise<void> {
  const ping = (groups: string): Promise<string> =>
    outputOf(
      hosts.a,
      `setpriv --reuid 65534 --regid 65534 ${groups} curl -sS --noproxy '*' --unix-socket /run/overlayd/discovery/web/docker.sock http://docker/_ping`,
    );
  t.match(await ping('--clear-groups'), /^curl: \(7\)/, 'a user of the host cannot connect');

  await shell(hosts.a, 'groupadd --system overlayd && systemctl restart overlayd');
  await shell(
    hosts.b,
    'docker run -d --name later --network web -l prometheus.scrape=true busybox sleep 86400',
  );
  await untilPrinted(
    hosts.a,
    "curl -sS --noproxy '*' http://127.0.0.1:9090/api/v1/targets",
    /"container":"later"/,
  );
  await shell(hosts.b, 'docker rm -f later');

  t.match(await ping('--clear-groups'), /^curl: \(7\)/, 'that user still cannot connect');
  t.equal(await ping('--groups overlayd'), 'OK', 'a member of the group can');
}

/** Unlike the page's application, these replicas keep connections open for a connection pool. */
async function startKeepAliveReplicas(hosts: Hosts): Promise<void> {
  const server = `require('http').createServer({ keepAliveTimeout: 0 }, (_, response) => response.end(process.argv[1])).listen(8000)`;
  const mounts = '-v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro';
  const check = `--health-cmd '[ ! -e /sick ]' --health-interval 1s --health-retries 1`;
  for (const [name, host] of Object.entries(hosts)) {
    const flags = `--name on-${name} --network web --label overlayd.service=app ${check} ${mounts}`;
    await shell(host, `docker run -d ${flags} busybox ${process.execPath} -e "${server}" on-${name}`);
  }
  await untilPrinted(hosts.a, 'overlayd services inspect app', /\bhealthy[^]*\bhealthy/);
}

/** The control is the page's Caddyfile with its connection pool, for plain HTTP on port 81. */
async function checkRecipes(t: Test, hosts: Hosts, outside: Outside, caddyfile: string): Promise<void> {
  saveInProject(hosts, 'control/Caddyfile', caddyfile.replace(SITE, ':81').replace('keepalive off', ''));
  await shell(hosts.a, 'docker run -d --network web -p 81:81 -v "$PWD/proxy/control:/etc/caddy:ro" caddy');
  const recipes = Object.entries({ Caddy: outside.curl('https', 443), nginx: outside.curl('http', 8080) });
  const control = outside.curl('http', 81);
  for (const curl of [...recipes.map(([, each]) => each), control])
    await until(curl, WAIT_MS, async () =>
      (await outside.machine.exec(['sh', '-c', curl])).stdout.includes('on-'),
    );
  for (const [name, curl] of recipes)
    t.strictSame(await outside.responses(curl), ['on-a', 'on-b'], `${name} uses both replicas`);

  const pooled = await outside.responses(control);
  t.equal(pooled.length, 1, 'a connection pool uses one replica');
  const [sick, well] = pooled[0] === 'on-a' ? (['a', 'b'] as const) : (['b', 'a'] as const);
  await shell(hosts[sick], `docker exec on-${sick} mkdir /sick`);
  await untilPrinted(hosts.a, 'overlayd services inspect app', /unhealthy/);
  t.strictSame(await outside.responses(control), pooled, 'a connection pool keeps the unhealthy replica');
  for (const [name, curl] of recipes)
    t.strictSame(await outside.responses(curl), [`on-${well}`], `${name} avoids the unhealthy replica`);
  await shell(hosts[sick], `docker exec on-${sick} /bin/busybox rmdir /sick`);
}

const problem =
  bareHostsProblem() ??
  missing(['curl', 'nft', 'nginx', 'script']) ??
  composeProblem([NEWEST_COMPOSE]) ??
  sshProblem() ??
  dnsProviderProblem() ??
  programsProblem(['traefik', 'prometheus', 'caddy']);

rootTest('a reverse proxy and Prometheus for the containers of two hosts', problem, async (t) => {
  t.setTimeout(1_800_000);
  const hosts = await startBareHosts(t);
  const outside = new Outside(hosts);
  await prepare(hosts, outside);
  t.afterEach(async (sub) => {
    if (sub.passing()) return;
    for (const name of NAMES)
      process.stderr.write(await outputOf(hosts[name], 'docker ps -aq | xargs -n 1 docker logs --tail 20'));
  });

  await t.test('Traefik and Prometheus', async (sub) => {
    const commands = section('Start Traefik and Prometheus');
    for (const [index, name] of ['compose.yaml', 'prometheus.yml'].entries()) {
      const file = read(`examples/proxy/${name}`);
      sub.equal(commands.blocks('yaml')[index], file.replace(/^(#.*\n)*/, ''), `the page prints ${name}`);
      saveInProject(hosts, name, file);
    }
    await type(sub, hosts, commands);
    const [ofA, ofB] = [await outside.serialNumber('a'), await outside.serialNumber('b')];
    sub.not(ofA, ofB, 'each host has its own certificate');
    sub.notMatch(await shell(hosts.a, `cd proxy && ${inlineCode('compose logs')} 2>&1`), 'ERR');
  });

  for (const lost of NAMES)
    await t.test(`the site survives the loss of ${lost}`, (sub) => checkLoss(sub, hosts, outside, lost));

  const example = read('examples/proxy/compose.yaml');
  const updated = example.replace("expose: ['8000']", "$&\n    environment: { VERSION: '2' }");
  await t.test('an update loses no request', (sub) => checkUpdate(sub, hosts, outside, 'app', updated));
  await t.test('an update of Traefik loses no request', (sub) =>
    checkUpdate(
      sub,
      hosts,
      outside,
      'traefik',
      updated.replace(/^ +- --ping\n/m, '$&      - --log.level=INFO\n'),
    ),
  );

  await t.test('an update that changes and renames the router loses no request', async (sub) => {
    const router = inlineCode('traefik.http.routers.');
    const labels = [
      'traefik.http.middlewares.mark.headers.customresponseheaders.X-Mark=new',
      `${router}.middlewares=mark`,
    ];
    const file = example.replace(
      /^( +- )traefik\.http\.routers\.app\./m,
      [...labels, `${router}.`].map((label) => `$1${label}`).join('\n'),
    );
    await checkUpdate(sub, hosts, outside, 'app', file);
    await untilPrinted(
      hosts.b,
      `curl -sSI --noproxy '*' --cacert root.crt https://${SITE}/`,
      /^x-mark: new/im,
    );
  });

  await t.test('containers that the API does not list', (sub) => checkUnlisted(sub, hosts, outside));
  await t.test('the group "overlayd" is created later', (sub) => checkGroup(sub, hosts));

  await t.test('Caddy and nginx', async (sub) => {
    const commands = section('Caddy and nginx');
    saveInProject(hosts, 'caddy/Caddyfile', commands.code('caddyfile'));
    saveInProject(hosts, 'nginx/app.conf', commands.code('nginx'));
    // The proxies start while the service has no replica.
    await Promise.all(NAMES.map((host) => shell(hosts[host], `docker rm -f ${containersOf('app')}`)));
    await type(sub, hosts, commands);
    await untilPrinted(hosts.a, 'docker top nginx', /nginx: worker/);
    await startKeepAliveReplicas(hosts);
    await checkRecipes(sub, hosts, outside, commands.code('caddyfile'));
  });

  await t.test('a proxy outside Docker', async (sub) => {
    const address = await shell(
      hosts.b,
      `docker inspect -f '{{.NetworkSettings.Networks.web.IPAddress}}' on-b`,
    );
    const direct = `curl -sS -m 5 --noproxy '*' http://${address.trim()}:8000/`;
    await untilPrinted(hosts.a, direct, /^on-b$/);
    await shell(hosts.a, 'docker rm -f $(docker ps -q)');
    await untilPrinted(hosts.a, direct, /^curl: /);
    await type(sub, hosts, section('A proxy outside Docker'));
  });
});
