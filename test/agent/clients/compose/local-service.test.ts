/** What the override adds to the services of a stack file, and does not add to those of other projects. */
import tap from 'tap';
import { parse, stringify } from 'yaml';
import { copiesValues, localSettings } from '../../../../agent/clients/compose/local-service.ts';
import { deploymentOf } from './deployments.ts';
import type { Situation } from './deployments.ts';
import { on, projectOf } from './projects.ts';

const STACK = { 'x-swarm-stack': true };
const MESH = { labels: { 'overlayd.mesh': 'true' } };

function argumentsFor(web: object, situation: Situation): Parameters<typeof localSettings> {
  const services = { web: { ...on('a'), ...web } };
  const deployment = deploymentOf(services, situation);
  return [deployment.services[0]!, { ...deployment, project: projectOf(services, situation.top), host: 'a' }];
}

function settingsOf(web: object, situation: Situation = { top: STACK }): Record<string, unknown> {
  const text = stringify(localSettings(...argumentsFor(web, situation)) ?? {});
  return parse(text, { logLevel: 'error' }) as Record<string, unknown>;
}

void tap.test('an ordinary project gets nothing, so its containers stay', async (t) => {
  const web = {
    environment: { TEMPLATE: '{{.Message}}' },
    ports: [{ target: 80, published: '80', mode: 'host' }],
    deploy: { replicas: 1, restart_policy: { delay: '5s' } },
  };
  t.strictSame(settingsOf(web, {}), {});
  t.notOk(copiesValues(...argumentsFor(web, {})));
});

void tap.test('labels', async (t) => {
  const labels = {
    price: '$5 $$',
    mine: 'service',
    'overlayd.service': 'front',
    'traefik.swarm.network': 'public',
    'traefik.http.routers.web.middlewares': 'auth@swarm, gzip@file,ip@swarm',
    'traefik.http.middlewares.mail.headers.customrequestheaders.from': 'me@swarm.example.org',
  };
  const web = { ...on('a', 'b'), labels: { mine: 'container' }, deploy: { labels, endpoint_mode: 'DNSRR' } };
  t.strictSame(settingsOf(web)['labels'], {
    'overlayd.service': 'front',
    'overlayd.endpoint': 'dnsrr',
    price: '$$5 $$$$',
    'traefik.docker.network': 'public',
    'traefik.http.routers.web.middlewares': 'auth@docker, gzip@file,ip@docker',
    'traefik.http.middlewares.mail.headers.customrequestheaders.from': 'me@swarm.example.org',
  });
  t.ok(copiesValues(...argumentsFor(web, {})));
});

void tap.test("Swarm's name of the service", async (t) => {
  t.strictSame(settingsOf({}), { networks: { default: { aliases: ['shop_web'] } } });
  t.strictSame(settingsOf({ container_name: 'shop_web' }), {});
  t.strictSame(settingsOf({ network_mode: 'host', networks: {} }), {});
});

void tap.test('the templates whose values are known', async (t) => {
  const environment = { SLOT: '$x{{ .Task.Slot }}', ID: '{{.Node.Hostname}}.{{.Node.ID}}', PLAIN: 'a' };
  const web = { hostname: '{{.Service.Name}}-{{.Node.Hostname}}', environment };
  t.equal(settingsOf(web)['hostname'], 'shop_web-a');
  t.strictSame(settingsOf(web)['environment'], { SLOT: '$$x1' });
  t.equal(settingsOf({ ...web, scale: 2 })['environment'], undefined, 'replicas would share a slot');
});

void tap.test('restart policies', async (t) => {
  const cases: [deploy: object, policy: object | undefined][] = [
    [{ restart_policy: { delay: '5s' } }, { condition: 'any' }],
    [{ restart_policy: { condition: 'any', max_attempts: 3 } }, { max_attempts: 0 }],
    [{ restart_policy: { condition: 'on-failure', max_attempts: 3 } }, undefined],
    [{ mode: 'replicated-job' }, { condition: 'on-failure' }],
    [
      { mode: 'replicated-job', restart_policy: { condition: 'any', max_attempts: 3 } },
      { condition: 'on-failure' },
    ],
    [{ mode: 'replicated-job', restart_policy: { condition: 'none' } }, undefined],
  ];
  for (const [deploy, policy] of cases)
    t.strictSame(
      settingsOf({ deploy })['deploy'],
      policy && { restart_policy: policy },
      JSON.stringify(deploy),
    );
});

void tap.test('mode: host gets an address wherever the port could become a mesh port', async (t) => {
  const ports = [
    { target: 80, published: '80', mode: 'ingress' },
    { target: 81, published: '81', mode: 'host', host_ip: '127.0.0.1' },
    { target: 82, published: '82', mode: 'host', protocol: 'udp' },
  ];
  const firstPorts = (situation: Situation): unknown =>
    (settingsOf({ ports }, situation)['ports'] as object[] | undefined)?.slice(0, 3);
  const bound = [ports[0], ports[1], { ...ports[2], host_ip: '0.0.0.0' }];
  t.strictSame(firstPorts({ top: STACK }), bound);
  t.strictSame(firstPorts({ shop: MESH }), bound);
  t.strictSame(firstPorts({ top: { networks: { default: { name: 'missing' } } } }), bound);

  const driver_opts = { 'com.docker.network.bridge.host_binding_ipv4': '127.0.0.1' };
  const networks = { default: { name: 'shop' }, local: { name: 'local', driver: 'bridge', driver_opts } };
  const web = { ports, networks: { default: null, local: null } };
  t.equal(settingsOf(web, { top: { ...STACK, networks } })['ports'], undefined, 'a private port stays so');
});
