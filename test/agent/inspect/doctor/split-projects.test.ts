/** Which bridges of a Compose project the doctor reports. The drills are in test/docker. */
import tap from 'tap';
import { splitProjectFindings } from '../../../../agent/inspect/doctor/split-projects.ts';
import { matchingContainers } from '../../../../agent/inspect/listings/container-filter.ts';
import type { Gap } from '../../../../agent/inspect/listings/schemas.ts';
import type { Finding } from '../../../../agent/platform/base/findings/finding.ts';
import { commandsIn } from '../../../../agent/platform/base/printed-commands.ts';
import { bridgedProjects } from '../../../../agent/runtimes/docker/compose-projects.ts';
import { labelledSchema, networkSchema } from '../../../../agent/runtimes/engine-api/schemas.ts';
import { expectMatch } from '../../../match.ts';

const PROJECT = 'com.docker.compose.project';
const FILE = '/srv/shop/compose.yaml';
const WITH_OVERRIDE = { [`${PROJECT}.config_files`]: `${FILE},/srv/shop/compose.override.yaml` };
const NETWORKS = [
  ...['default', 'local'].map((key) => ({
    Name: `shop_${key}`,
    Driver: 'bridge',
    Labels: { [PROJECT]: 'shop', 'com.docker.compose.network': key },
  })),
  ...['shop', 'proxy'].map((Name) => ({ Name, Driver: 'overlayd' })),
].map((network) => networkSchema.parse({ Id: network.Name, ...network }));

/** A container of the project `shop` on this host. */
function here(service: string, networks: readonly string[], labels: object = {}, State = 'running'): object {
  const ofProject = { [`${PROJECT}.working_dir`]: '/srv/shop', [`${PROJECT}.config_files`]: FILE };
  return {
    Id: service,
    Names: [`/shop-${service}-1`],
    State,
    Labels: { [PROJECT]: 'shop', ...ofProject, ...labels },
    NetworkSettings: { Networks: Object.fromEntries(networks.map((name) => [name, { NetworkID: name }])) },
  };
}

/** `members` has the networks of the cluster's containers, by their names. */
function examine(
  containers: readonly object[],
  members: Readonly<Record<string, readonly string[]>>,
  missing: readonly Gap[] = [],
): Promise<Finding[]> {
  const api = {
    networks: async () => NETWORKS,
    labelled: async () => containers.map((each) => labelledSchema.parse(each)),
  };
  const entries = Object.entries(members).flatMap(([name, networks]) => {
    const entry = {
      name,
      project: name.split(/[-_]/)[0],
      owner: 'h1',
      vni: 1,
      mac: '',
      ips: [],
      local: false,
    };
    return networks.map((network) => ({ ...entry, network }));
  });
  return splitProjectFindings({
    bridged: () => bridgedProjects(api, new AbortController().signal),
    members: async (projects) => ({ rows: matchingContainers(entries, { names: [], projects }), missing }),
  });
}

const commandsOf = (findings: readonly Finding[]): string[] =>
  findings.flatMap(({ cure = '' }) => commandsIn(cure).map(({ command }) => command));

void tap.test('a bridge in the place of the network is reported', async (t) => {
  const db = { 'shop-db-1': ['shop'] };
  const alone = await examine([here('web', ['shop_default'])], db);
  t.strictSame(commandsOf(alone), [
    'docker stop shop-web-1',
    'docker network rm shop_default',
    'overlayd compose -p shop',
    'docker compose up -d --force-recreate',
  ]);
  t.match(alone[0]?.cure, /first save/);

  const reported = [{ check: 'compose-bridge', severity: 'warn', what: /bridge "shop_default", apart/ }];
  expectMatch(t, await examine([here('web', ['shop_default', 'proxy'])], db), reported);
  const halfMoved = [here('web', ['shop'], WITH_OVERRIDE), here('db', ['shop_default'])];
  expectMatch(t, await examine(halfMoved, { 'shop-web-1': ['shop'] }), reported);
});

void tap.test('a network from --network shows in a container that runs twice', async (t) => {
  const containers = [here('db', ['shop_default', 'shop_local']), here('web', ['shop_default', 'proxy'])];
  const findings = await examine(containers, { shop_db_1: ['blue'], 'shop-web-1': ['proxy', 'blue'] });
  expectMatch(t, findings, [{ what: /bridge "shop_default", apart .* network "blue" on h1/ }]);
  t.equal(commandsOf(findings)[2], 'overlayd compose -p shop --network blue');
});

void tap.test('a bridge that the project wants is not reported', async (t) => {
  const db = { 'shop-db-1': ['shop'] };
  const cases: Record<string, Parameters<typeof examine>> = {
    'all on one host': [[here('db', ['shop_default'])], {}],
    'another project on the network of that name': [
      [here('db', ['shop_default'])],
      { 'till-db-1': ['shop'] },
    ],
    'a container on both': [[here('web', ['shop', 'shop_local'])], { ...db, 'shop-web-1': ['shop'] }],
    'a host with only a local service': [[here('cache', ['shop_local'], WITH_OVERRIDE)], db],
    'a default bridge beside the network': [[here('web', ['shop']), here('job', ['shop_default'])], db],
    'replicas behind a proxy': [
      [here('web', ['shop_default', 'proxy']), here('db', ['shop_default'])],
      { 'shop-web-1': ['proxy'] },
    ],
    'an unused bridge': [[here('web', ['shop'], WITH_OVERRIDE)], db],
    'a stopped container': [[here('db', ['shop_default'], {}, 'exited')], db],
    'a one-off container': [[here('db', ['shop_default'], { 'com.docker.compose.oneoff': 'True' })], db],
  };
  for (const [name, given] of Object.entries(cases)) t.strictSame(await examine(...given), [], name);
});

void tap.test('a host that does not answer is not taken for an empty one', async (t) => {
  const findings = await examine([here('db', ['shop_default'])], {}, [{ reason: 'no-answer', message: '' }]);
  expectMatch(t, findings, [{ check: 'unchecked', severity: 'info', what: /projects: shop$/ }]);
});
