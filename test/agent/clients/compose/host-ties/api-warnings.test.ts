/** Services that look for the containers of other hosts in Docker's API. */
import tap from 'tap';
import { on } from '../projects.ts';
import { bind, warningsOf } from '../warnings.ts';

const SOCKET = bind('/var/run/docker.sock', true);
const ROUTE = { 'traefik.http.routers.app.rule': 'Host(`app`)' };
const APP = { ...on('b'), labels: ROUTE };
const TRAEFIK = { ...on('a'), image: 'traefik:v3', command: ['--providers.docker'] };
const DISCOVERY = { shop: { labels: { 'overlayd.discovery': 'true' } } };

void tap.test('a proxy with the socket', async (t) => {
  t.equal(
    warningsOf({ edge: { ...TRAEFIK, ...SOCKET }, app: APP, db: on('b') }),
    `the proxy "edge" (on a) finds its routes through Docker's socket, which shows only one host, so it misses containers of "app" (on b). To make it see all hosts, run "overlayd networks update shop --opt discovery"; add "/run/overlayd/discovery/shop:/view:ro" to the volumes of "edge"; add Traefik's --providers.docker.endpoint=unix:///view/docker.sock to its command.`,
  );
  const forms = [bind('/var/run'), bind('/run/user/1000/podman/podman.sock'), { use_api_socket: true }];
  for (const form of forms)
    t.match(warningsOf({ edge: { ...TRAEFIK, ...form }, app: APP }), 'the proxy "edge"');
  const unknown = { ...on('a'), ...SOCKET, image: 'own', command: ['start'] };
  t.match(warningsOf({ proxy: unknown, app: APP }), /the proxy "proxy".*"app".*to its command/);

  t.match(warningsOf({ edge: { ...TRAEFIK, ...SOCKET }, app: { ...APP, ...on('a', 'b') } }), 'misses');
  t.equal(warningsOf({ edge: { ...TRAEFIK, ...SOCKET }, app: { ...APP, ...on('a') }, db: on('b') }), '');
  t.equal(warningsOf({ edge: TRAEFIK, app: APP }), '', 'without the socket, it has routes of its own');
});

void tap.test('a proxy behind a socket proxy sees the host of that', async (t) => {
  const edge = { ...TRAEFIK, command: ['--providers.docker.endpoint=tcp://api:2375'] };
  const api = { ...on('a'), ...SOCKET };
  t.match(
    warningsOf({ edge, api, app: APP }),
    /^the proxy "edge".* behind "api" \(on a\).*in place of its present endpoint\.$/,
  );
  t.equal(warningsOf({ edge, api: { ...api, ...on('b') }, app: APP }), '');
  t.match(warningsOf({ edge, api: { ...api, ...on('a', 'b') }, app: { ...APP, ...on('a', 'b') } }), 'misses');

  const configured = { ...TRAEFIK, command: null };
  const named = { ...api, image: 'tecnativa/docker-socket-proxy:1' };
  t.match(warningsOf({ edge: configured, api: named, app: APP }), /behind "api".*in its configuration file/);
});

void tap.test('other proxies', async (t) => {
  const front = (image: string): object => ({ ...on('a'), ...SOCKET, image });
  t.match(
    warningsOf({
      front: front('nginxproxy/nginx-proxy:1'),
      app: { ...on('b'), environment: { VIRTUAL_HOST: 'a' } },
    }),
    /^the proxy "front".*"app" \(on b\)\. Give them the same hosts/,
  );
  t.match(
    warningsOf({
      front: front('lucaslorentz/caddy-docker-proxy'),
      app: { ...on('b'), labels: { caddy_0: 'a' } },
    }),
    '"DOCKER_HOST=unix:///view/docker.sock" and "CADDY_INGRESS_NETWORKS=shop"',
  );
});

void tap.test('a proxy with discovery gets the remaining steps', async (t) => {
  const edge = { ...TRAEFIK, ...bind('/run/overlayd/discovery/shop', true) };
  t.equal(warningsOf({ edge, app: APP }, DISCOVERY), '');
  t.match(warningsOf({ edge, app: APP }), 'run "overlayd networks update shop --opt discovery".');
  t.match(
    warningsOf({ edge, app: APP }, { ...DISCOVERY, b: { allowedNetworks: ['*'] } }),
    'discovery=all", if you trust b',
  );
  const top = { networks: { default: { name: 'shop' }, back: { name: 'back' } } };
  const app = { ...APP, networks: { back: null } };
  t.match(warningsOf({ edge, app }, { ...DISCOVERY, top }), 'attach "app" to network "default".');
});

void tap.test('a Traefik that asks Swarm', async (t) => {
  const app = { ...on('a'), deploy: { labels: ROUTE } };
  const asking = (settings: object): string =>
    warningsOf({ edge: { ...TRAEFIK, ...SOCKET, ...settings }, app });
  t.match(
    asking({ command: ['--providers.swarm.endpoint=unix:///a', '--providers.swarm.exposedByDefault=false'] }),
    /asks Swarm.*; remove --providers.swarm.endpoint; rename \S+ to --providers.docker.exposedByDefault\./,
  );
  t.match(asking({ command: ['--providers.docker.swarmMode=true'] }), 'remove --providers.docker.swarmMode.');
  t.match(
    asking({ command: null, environment: { TRAEFIK_PROVIDERS_SWARM: 'true' } }),
    /set the variable.*remove TRAEFIK_PROVIDERS_SWARM\./,
  );
  t.match(
    asking({ command: ['--docker', '--docker.swarmMode'] }),
    "add Traefik's --docker.endpoint=unix:///view/docker.sock to its command; remove --docker.swarmMode.",
  );
  t.match(asking({ command: null }), /asks Swarm.*configuration file; move the other settings/);
  t.notMatch(asking({ command: ['--providers.docker.swarmMode=false'] }), 'the proxy');

  t.match(warningsOf({ app }), 'service "app" has routes for Traefik', 'the proxy is in another stack');
  t.notMatch(warningsOf({ app }, DISCOVERY), 'Traefik');
});

void tap.test('other programs with the socket share one warning', async (t) => {
  const reader = { ...on('a'), ...SOCKET };
  t.match(
    warningsOf({ updater: reader, cron: reader, app: APP }),
    /^Docker's socket shows only one host, so "updater" \(on a\), "cron" \(on a\) cannot see all [^\n]+ on each of a, b\.$/,
  );
  t.equal(warningsOf({ updater: { ...reader, ...on('a', 'b') }, app: APP }), '');
  t.equal(warningsOf({ updater: reader, app: on('a') }), '');

  const client = { ...on('b'), environment: { DOCKER_HOST: 'tcp://api:2375' } };
  t.match(warningsOf({ api: reader, ui: client }), 'so "ui" (on b) behind "api" (on a) cannot see all');
});
