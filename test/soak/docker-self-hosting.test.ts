/**
 * Combines the guides to a home, a proxy, policy and outbound rules, as a self-hoster would. A rented worker
 * runs Traefik and is the egress host. The application has a replica at home and one on a second server, and
 * its database and a NAS are at home. Each of its pages needs the database and a site on the internet.
 *
 * A failed step does not end the test, so that one run shows all failures.
 */
import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { outputOf, save, shell, untilPrinted } from '../docker/bare-hosts.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { ANSWER_SECONDS } from '../netns/support/traffic/answers.ts';
import { rootTest } from '../netns/support/guard.ts';
import { publicIpOf } from '../netns/support/cluster/homes.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { tokenIn } from '../netns/support/cluster/tokens.ts';
import {
  ADDRESS_SITE,
  APP_SITE,
  NAS_SITE,
  SERVER,
  selfHostingProblem,
  startSelfHostingBed,
} from './self-hosting-bed.ts';
import type { HostName, SelfHostingBed } from './self-hosting-bed.ts';
import { Visitor } from './visitor.ts';

/** Compose names each project after its directory. */
const DIRECTORIES = { server: 'proxy', vps: 'blog', home: 'myblog' } as const;
const APP_HOSTS = ['vps', 'home'] as const;
/** The prompts of the guides that are not the names of this test's hosts. */
const PROMPTS: Readonly<Record<string, HostName>> = { cabin: 'vps' };
const NETWORKS = ['web', 'nas', 'backend'];
const NAS_URL = 'http://192.168.1.20:5000';
const HOME_IN_LAN = '192.168.1.10';
const PROXY_GUIDE = readFileSync(new URL('docs/guides/proxy.md', PROGRAM_ROOT), 'utf8');
const TLS_CHALLENGE = /--\S+tlschallenge=true/.exec(PROXY_GUIDE)![0];

/** Each host starts its own services of this file with Compose. The only Traefik needs no DNS challenge. */
const PROJECT = `services:
  traefik:
    image: traefik:v3.7
    restart: unless-stopped
    command:
      - --providers.docker.endpoint=unix:///view/docker.sock
      - --providers.docker.exposedbydefault=false
      - --entrypoints.https.address=:443
      - --entrypoints.https.http.tls.certresolver=letsencrypt
      - ${TLS_CHALLENGE}
      - --certificatesresolvers.letsencrypt.acme.storage=/acme/acme.json
    ports: ['443:443']
    volumes: ['/run/overlayd/discovery/web:/view:ro', 'acme:/acme']
  app:
    image: busybox
    restart: unless-stopped
    command: >
      sh -c 'mkdir -p /www; echo "Hello from $$HOSTNAME" >/www/index.html;
      trap "sleep 15" TERM; httpd -f -p 8000 -h /www & wait'
    stop_grace_period: 20s
    healthcheck: { test: [CMD, wget, -qO-, 'http://127.0.0.1:8000/'], interval: 5s }
    labels:
      - overlayd.service=app
      - traefik.enable=true
      - traefik.http.routers.app.rule=Host(\`${APP_SITE}\`)
      - traefik.http.services.app.loadbalancer.server.port=8000
networks:
  default: { name: web, external: true }
volumes:
  acme: {}
`;
/** The server adds this file. The middleware's header shows that Traefik has applied it. */
const PROXY_OVERRIDE = `services:
  traefik:
    networks: [default, nas]
    labels:
      - traefik.enable=true
      - traefik.http.middlewares.secure.headers.framedeny=true
      - traefik.http.routers.nas.rule=Host(\`${NAS_SITE}\`)
      - traefik.http.routers.nas.middlewares=secure
      - traefik.http.services.nas.loadbalancer.server.url=${NAS_URL}
networks:
  nas: { name: nas, external: true }
`;
/**
 * The other hosts add this file. The application gets curl from its host. For its rules, the server's first
 * address is a `host`, and the other two are `internet`.
 */
const APP_OVERRIDE = `services:
  app:
    networks: [default, backend]
    volumes:
      - ./cgi-bin:/www/cgi-bin:ro
      - ../root.crt:/root.crt:ro
      - /usr:/usr:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro
    labels:
      - traefik.http.routers.app.middlewares=secure
      - overlayd.allow-out=db:80, internet:25, internet:80, internet:443, host:25, host:443
  db:
    image: busybox
    restart: unless-stopped
    command: sh -c 'echo rows >index.html && exec httpd -f'
    networks: [backend]
  mx:
    image: busybox
    restart: unless-stopped
    command: sh -c 'echo mail >index.html && exec httpd -f -p 25'
networks:
  backend: { name: backend, driver: overlayd, ipam: { driver: overlayd }, internal: true }
`;
const PAGE_SCRIPT = `#!/bin/sh
printf 'Content-Type: text/plain\\r\\n\\r\\n'
echo $(/bin/busybox hostname) $(/bin/wget -qO- http://db.backend/ 2>&1) $(/bin/wget -qO- http://${ADDRESS_SITE}/ 2>&1)
`;
const APP_PAGE = new RegExp(`^\\w{12} rows (${SERVER.ipv4}|${SERVER.ipv6}) 200 DENY$`);

type Hosts = SelfHostingBed['hosts'];

const inProject = (name: HostName, line: string): string => `cd ${DIRECTORIES[name]} && ${line}`;

/** Types the commands of a section of the home guide, and returns the output of the last one. */
async function follow(t: Test, hosts: Hosts, heading: string): Promise<string> {
  let [token, output] = ['', ''];
  for (const [prompt, line] of new DocumentedCommands('docs/guides/home.md', heading).prompted()) {
    const name = PROMPTS[prompt] ?? (prompt as HostName);
    const network = /--network (\w+)/.exec(line)?.[1];
    if (network !== undefined) await untilDockerHas(hosts[name], network);
    const command = line.replace('ovd1.…', token);
    output = await shell(hosts[name], `{ ${command}; } 2>&1`);
    if (output.includes('ovd1.')) token = tokenIn(output);
    if (line.startsWith('overlayd')) t.comment(`${name}# ${line}\n${output}`);
    // The package has brought the profile that the README names.
    if (name === 'server' && line.startsWith('apt install')) await shell(hosts.server, 'ufw allow overlayd');
  }
  return output;
}

const untilDockerHas = (host: SystemdHost, network: string): Promise<void> =>
  untilPrinted(host, 'docker network ls', new RegExp(` ${network} +overlayd`));

async function createCluster(t: Test, hosts: Hosts): Promise<void> {
  await shell(hosts.vps, 'apt install ./overlayd_*.deb');
  await shell(hosts.server, 'ufw allow 443/tcp && ufw allow 25/tcp');
  for (const heading of ['Connect the hosts', 'Create a network', 'Limit the server'])
    await follow(t, hosts, heading);
  t.equal(await follow(t, hosts, 'Reach a NAS from the server'), HOME_IN_LAN, 'the NAS responds');
  await shell(hosts.home, 'overlayd networks update web --opt discovery --opt egress-via=internet@server');
  // The application has rules as labels, which need a mode.
  await shell(hosts.home, 'overlayd networks update web --policy audit');
}

async function startProjects(hosts: Hosts): Promise<void> {
  for (const [name, directory] of Object.entries(DIRECTORIES)) {
    const host = hosts[name as HostName];
    save(host, `${directory}/compose.yaml`, PROJECT);
    save(host, `${directory}/compose.override.yaml`, name === 'server' ? PROXY_OVERRIDE : APP_OVERRIDE);
    await untilDockerHas(host, 'web');
  }
  for (const name of APP_HOSTS) {
    save(hosts[name], `${DIRECTORIES[name]}/cgi-bin/page`, PAGE_SCRIPT);
    await shell(hosts[name], inProject(name, 'chmod +x cgi-bin/page'));
  }
  await shell(hosts.server, inProject('server', 'docker compose up -d traefik'));
  await shell(hosts.home, inProject('home', 'docker compose up -d app db mx'));
  await shell(hosts.vps, inProject('vps', 'docker compose up -d app'));
  await shell(hosts.home, 'overlayd services publish mx 25:25');
}

/** Runs curl in the application's container, and returns the page or the error. */
function curlIn(hosts: Hosts, name: HostName, words: string, seconds = ANSWER_SECONDS): Promise<string> {
  const curl = `curl -sS -m ${seconds} --cacert /root.crt ${words}`;
  return outputOf(hosts[name], `docker exec ${replicaOf(name)} ${curl}`);
}

/** Runs wget in a new container without labels, and returns the page or the error. */
function fetchOn(host: SystemdHost, network: string, url: string, seconds = ANSWER_SECONDS): Promise<string> {
  const flags = `--rm --init --network ${network} --cap-drop NET_RAW`;
  return outputOf(host, `docker run ${flags} busybox busybox timeout ${seconds} wget -qO- ${url}`);
}

/** A word of the shell that becomes the ID of the host's replica. */
const replicaOf = (name: HostName): string =>
  `$(docker ps -q -f label=com.docker.compose.service=app -f label=com.docker.compose.project=${DIRECTORIES[name]})`;

async function checkOutbound(t: Test, hosts: Hosts): Promise<void> {
  for (const name of APP_HOSTS) {
    const check = async (what: string, words: string, expected: RegExp): Promise<unknown> =>
      t.match(await curlIn(hosts, name, words), expected, `the replica on ${name} ${what}`);
    // A container reaches the server from its own host, and the home has no IPv6.
    const addresses = [SERVER.ipv4, SERVER.floating, ...(name === 'home' ? [] : [`[${SERVER.ipv6}]`])];
    await Promise.all([
      check("sends from the server's address", `-4 http://${ADDRESS_SITE}/`, new RegExp(`^${SERVER.ipv4}$`)),
      check('does so over IPv6', `-6 http://${ADDRESS_SITE}/`, new RegExp(`^${SERVER.ipv6}$`)),
      check('reaches its own public name', `https://${APP_SITE}/`, /^Hello from/),
      ...addresses.flatMap((address) => [
        check(
          `reaches Traefik at ${address}`,
          `--connect-to ::${address}: https://${APP_SITE}/`,
          /^Hello from/,
        ),
        check(`reaches the mesh port at ${address}`, `http://${address}:25/`, /^mail$/m),
      ]),
    ]);
  }
}

/** Follows the policy guide. The edit opens the public ports to all clients, as the file advises. */
async function enforcePolicy(t: Test, { home }: Hosts): Promise<void> {
  for (const network of NETWORKS) {
    const suggested = await shell(home, `overlayd policy suggest ${network}`);
    save(home, 'rules.yaml', suggested.replaceAll(/(overlayd\.allow: ).*(:(443|25))\b.*/g, '$1outside$2'));
    t.comment(await shell(home, `overlayd policy apply ${network} rules.yaml 2>&1`));
    await shell(home, `overlayd networks update ${network} --policy deny`);
  }
}

async function checkDenials(t: Test, hosts: Hosts): Promise<void> {
  const listDenied = async (): Promise<string[]> =>
    (await shell(hosts.home, 'overlayd flows --denied')).split('\n').filter((line) => / denied /.test(line));
  t.strictSame(await listDenied(), [], 'the rules have denied nothing so far');

  const ofApp = await fetchOn(hosts.server, 'web', 'http://app:8000/', 3);
  t.notMatch(ofApp, 'Hello', 'only Traefik reaches the application');
  const ofDatabase = await fetchOn(hosts.vps, 'backend', 'http://db/', 3);
  t.notMatch(ofDatabase, 'rows', 'only the application reaches the database');
  t.not(await curlIn(hosts, 'home', NAS_URL, 3), HOME_IN_LAN, 'the application does not reach the NAS');
  const denied = (await listDenied()).join('\n');
  for (const port of [8000, 80, 5000])
    t.match(denied, ` ${port}/tcp `, `the log has the denial of port ${port}`);
}

/** The guide to outbound rules, on a network that also sends from the server's address. */
async function checkConfinedJob(t: Test, { hosts, client }: SelfHostingBed): Promise<void> {
  await shell(hosts.home, 'overlayd peers demote server --add-networks ci');
  const flags = `--allow-out dns:${ADDRESS_SITE}:80 --opt egress-via=internet@server`;
  await shell(hosts.home, `overlayd networks create ci ${flags}`);
  for (const name of APP_HOSTS) {
    await untilDockerHas(hosts[name], 'ci');
    const fetch = (site: string): Promise<string> => fetchOn(hosts[name], 'ci', `http://${site}/`);
    t.equal(await fetch(ADDRESS_SITE), SERVER.ipv4, `a job on ${name} reaches its site via the server`);
    t.match(await fetch(APP_SITE), 'bad address', 'another name does not resolve');
    t.match(await fetch(publicIpOf(client)), /can't connect/, 'an address without a lookup is refused');
  }
}

/** `services inspect` lists each replica on both of its networks. */
async function updateApplication(hosts: Hosts, visitor: Visitor): Promise<void> {
  for (const name of APP_HOSTS) {
    await shell(hosts[name], inProject(name, 'docker compose up -d --force-recreate app'));
    const healthy = new RegExp(` ${name} +healthy [^]* ${name} +healthy `);
    await untilPrinted(hosts[name], 'overlayd services inspect app', healthy);
  }
  await untilBothRespond(hosts, visitor);
}

async function untilBothRespond(hosts: Hosts, visitor: Visitor): Promise<void> {
  for (const name of APP_HOSTS)
    await visitor.untilResponse((await shell(hosts[name], `echo ${replicaOf(name)}`)).trim());
}

rootTest('a self-hoster combines the guides', selfHostingProblem(), async (t) => {
  t.setTimeout(3_000_000);
  const bed = await startSelfHostingBed(t);
  const { hosts } = bed;
  await createCluster(t, hosts);
  await startProjects(hosts);
  for (const network of NETWORKS)
    await shell(hosts.home, `overlayd networks update ${network} --policy audit`);

  const app = new Visitor(bed, `https://${APP_SITE}/cgi-bin/page`, SERVER.ipv4, APP_PAGE);
  const visitors = [
    app,
    new Visitor(bed, `https://${NAS_SITE}/`, `[${SERVER.ipv6}]`, new RegExp(`^${HOME_IN_LAN} 200 DENY$`)),
    new Visitor(bed, `http://${APP_SITE}:25/`, SERVER.floating, /^mail 200$/),
  ];
  t.teardown(() => Promise.all(visitors.map((visitor) => visitor.stop())));
  const served: Visitor[] = [];
  const underRequests = (title: string, action: (sub: Test) => Promise<unknown>): Promise<unknown> =>
    t.test(title, async (sub) => {
      await action(sub);
      await Promise.all(served.map((visitor) => visitor.check(sub)));
    });

  for (const visitor of visitors)
    await t.test(`${visitor.name} responds`, async (sub) => {
      await visitor.untilServed();
      served.push(visitor);
      sub.pass('the response is right');
    });
  await underRequests('both replicas respond', () => untilBothRespond(hosts, app));
  await underRequests('the suggested rules are enforced', (sub) => enforcePolicy(sub, hosts));
  await underRequests('the applications reach the internet and their own site', (sub) =>
    checkOutbound(sub, hosts),
  );
  await underRequests('the application is updated', () => updateApplication(hosts, app));
  for (const [name, host] of Object.entries(hosts))
    await underRequests(`the daemon of ${name} restarts`, () => shell(host, 'systemctl restart overlayd'));
  await underRequests('ufw is reloaded', () => shell(hosts.server, 'ufw reload'));
  await underRequests('the applications still reach the internet and their own site', (sub) =>
    checkOutbound(sub, hosts),
  );
  await underRequests('other connections are denied', (sub) => checkDenials(sub, hosts));
  await underRequests('a confined job', (sub) => checkConfinedJob(sub, bed));
  await t.test('the doctor is clean', async (sub) => {
    const report = await outputOf(hosts.home, 'overlayd doctor --all; echo "exit code $?"');
    sub.comment(report);
    sub.strictSame(report.match(/^(\[(warn|error)\]|exit code).*/gm), ['exit code 0']);
  });
});
