/** What a stack file loses without Swarm is named, once for each cause. */
import tap from 'tap';
import { on } from '../projects.ts';
import { warningsOf } from '../warnings.ts';

const RUNNING = { ...on('a'), restart: 'always' };
const inStack = (web: object, top: object = {}): string =>
  warningsOf({ web: { ...RUNNING, ...web } }, { top: { 'x-swarm-stack': true, ...top } });

void tap.test('replicas', async (t) => {
  const replicated = { ...on('a', 'b'), deploy: { replicas: 3 } };
  t.match(
    warningsOf({ web: replicated, api: replicated }),
    /^service "web" gets 6 containers, service "api" gets 6 containers, because [^\n]+$/,
  );
  t.equal(warningsOf({ web: { ...on('a', 'b'), scale: 3 } }), '');
  t.equal(warningsOf({ web: { ...on('a'), deploy: { replicas: 3 } } }), '');
  const limited = (max: number): object => ({
    scale: 2,
    deploy: { placement: { max_replicas_per_node: max } },
  });
  t.match(inStack(limited(1)), 'service "web" has more containers on a host than max_replicas_per_node');
  t.equal(inStack(limited(2)) + inStack(limited(0)), '');
});

void tap.test('templates that stay', async (t) => {
  const web = {
    hostname: '{{.Task.Name}}',
    environment: { NODE: '{{.Node.ID}}', HOST: '{{.Node.Hostname}}' },
    volumes: [{ type: 'volume', source: 'data' }],
  };
  t.match(
    inStack(web, { volumes: { data: { name: 'data-{{.Task.Slot}}' } } }),
    'the templates in the hostname of "web"; the variable NODE of "web"; the volumes of "web". Replace',
  );
  t.match(warningsOf({ web: { ...on('a'), hostname: '{{.Name}}' } }), 'the hostname of "web"');
  t.equal(warningsOf({ web: { ...on('a'), environment: { FORMAT: '{{.Name}}' } } }), '');
});

void tap.test('secrets and configs that Compose refuses', async (t) => {
  const secrets = { key: { external: true }, unused: { external: true }, plain: { file: '/key' } };
  const configs = { page: { file: '/page', template_driver: 'golang' } };
  const web = { secrets: [{ source: 'key' }, { source: 'plain' }], configs: [{ source: 'page' }] };
  t.match(
    inStack(web, { secrets, configs }),
    'cannot start "web", because only Swarm supports secrets.key.external, configs.page.template_driver.',
  );
});

void tap.test('services that Swarm would restart', async (t) => {
  const services = {
    db: on('a'),
    web: { ...on('a'), depends_on: { init: { condition: 'service_completed_successfully' } } },
    init: on('a'),
    once: { ...on('a'), restart: 'no' },
    job: { ...on('a'), deploy: { mode: 'replicated-job' } },
    api: { ...on('a'), deploy: { restart_policy: { condition: 'any' } } },
  };
  t.match(warningsOf(services), /^services "db", "web" stay down after an exit[^\n]+$/);
  t.equal(warningsOf({ db: on('a'), agent: { deploy: { mode: 'global' } } }), '', 'an ordinary project');
});

void tap.test('ports of the routing mesh', async (t) => {
  const ports = [{ target: 80, published: '80', mode: 'ingress' }];
  t.match(inStack({ ports }), /the ports of "web" open only.*"overlayd networks update shop --opt mesh"/);
  t.match(
    inStack({ ports }, { networks: { default: { name: 'new' } } }),
    'update new --opt mesh" once that network exists',
  );
  t.equal(inStack({ ports, ...on('a', 'b') }), '');
  t.equal(inStack({ ports: [{ ...ports[0], mode: 'host' }] }), '');
  const situation = { top: { 'x-swarm-stack': true }, shop: { labels: { 'overlayd.mesh': 'true' } } };
  t.equal(warningsOf({ web: { ...RUNNING, ports } }, situation), '');
  t.equal(warningsOf({ web: { ...RUNNING, ports } }), '', 'an ordinary project');
});

void tap.test('a label with two values', async (t) => {
  const web = { labels: { a: '1', b: '2' }, deploy: { labels: { a: '1', b: '3' } } };
  t.match(inStack(web), 'different values for b of "web", and');
});

void tap.test('one warning lists the features without effect, also unknown ones', async (t) => {
  const deploy = {
    update_config: { order: 'start-first' },
    future: true,
    'x-note': 1,
    placement: { preferences: [{ spread: 'node.id' }] },
    resources: { reservations: { cpus: 0.5, memory: '1' } },
    restart_policy: { condition: 'any', delay: '5s', max_attempts: 3 },
  };
  const web = { ...RUNNING, deploy, healthcheck: {}, secrets: [{ source: 'key', mode: 256 }] };
  const api = { ...RUNNING, deploy: { update_config: {}, mode: 'Global' } };
  const features = [
    'update_config ("web", "api")',
    'future ("web")',
    'placement.preferences ("web")',
    'resources.reservations.cpus ("web")',
    'restart_policy.delay ("web")',
    'restart_policy.max_attempts without on-failure ("web")',
    'the uid, gid and mode of secrets ("web")',
    'replacing a container whose health check fails ("web")',
    'mode: Global ("api")',
  ];
  t.equal(
    warningsOf({ web, api }, { top: { secrets: { key: { file: '/key' } } } }),
    `these features need Swarm, and have no effect now: ${features.join(', ')}. "overlayd deploy" obeys update_config.`,
  );
});

void tap.test('a feature of many services names a few of them', async (t) => {
  const services = ['s1', 's2', 's3', 's4', 's5'].map(
    (name) => [name, { ...RUNNING, deploy: { update_config: { parallelism: 1 } } }] as const,
  );
  t.match(warningsOf(Object.fromEntries(services)), 'update_config ("s1", "s2", "s3" and 2 more).');
});

void tap.test('settings that only Compose applies', async (t) => {
  const web = { privileged: true, network_mode: 'host', networks: {} };
  t.match(inStack(web), 'but Compose applies them: privileged ("web"), network_mode ("web").');
  t.equal(warningsOf({ web: { ...RUNNING, ...web } }), '', 'an ordinary project');
});

void tap.test('a stack file whose only sign the user is told to remove', async (t) => {
  const web = { ...RUNNING, configs: [{ source: 'page' }] };
  const top = { configs: { page: { external: true } } };
  t.match(
    warningsOf({ web }, { top }),
    'Add "x-swarm-stack: true" at the top, so that names such as shop_web',
  );
  t.notMatch(inStack(web, top), 'x-swarm-stack');
  t.notMatch(warningsOf({ web: { ...web, deploy: { labels: { a: 'b' } } } }, { top }), 'x-swarm-stack');
});
