/** The plan of `overlayd deploy`, its order across hosts, and the override that it shares with `overlayd compose`. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { COMPOSE_2, NEWEST_COMPOSE, printed } from '../netns/support/commands/compose-shell.ts';
import { findProgram } from '../programs.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { DeployedProject, checkedBy, server } from './deploy-project.ts';
import { IMAGE, serving } from './engine.ts';
import { runtimeDirectory } from './runtime-host.ts';

tap.setTimeout(1_200_000);

const REGISTRY = '127.0.0.1:5000';

/** The migration fails unless the database listens, and the application unless the migration has run. */
function shop(version: string, migration = 'true'): Record<string, object> {
  const record = `#!/bin/sh\necho $$QUERY_STRING >>/www/runs; echo`;
  const start = `mkdir -p /www/cgi-bin; echo '${record}' >/www/cgi-bin/add; busybox chmod +x /www/cgi-bin/add`;
  return {
    db: server('db', ['a'], { command: ['sh', '-c', `sleep 2; ${start}; ${serving('db')[2]}`] }),
    migrate: {
      image: IMAGE,
      command: ['sh', '-c', `sleep 1 && ${migration} && wget -Y off -qO- http://db/cgi-bin/add?${version}`],
      depends_on: { db: { condition: 'service_healthy' } },
    },
    web: server(version, undefined, {
      command: [
        'sh',
        '-c',
        `wget -Y off -qO- http://db/runs | busybox grep ${version} && ${serving(version)[2]}`,
      ],
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    }),
  };
}

async function checkOrder(t: Test, project: DeployedProject): Promise<void> {
  const { shell } = project;
  const top = { 'x-hosts': ['b', 'a'] };
  const runs = (): Promise<string> => project.exec('db', 'busybox xargs </www/runs');
  project.save(shop('v1'), top);

  const plan = [
    'create network shop',
    'create db on a',
    'run migrate on a',
    'create web on a',
    'create web on b',
  ];
  t.match(await shell.run('overlayd deploy --dry-run'), { status: 1, stdout: `${plan.join('\n')}\n` });
  const unasked = await shell.run('overlayd deploy');
  t.equal(unasked.status, 2, 'a script needs --yes');
  t.strictSame(await project.containers(), []);
  t.notMatch(await project.bed.hosts.daemon(0).client('networks'), { stdout: /shop/ });

  const answering = (answer: string): string =>
    `echo ${answer} | ${findProgram('script')} -qec 'overlayd deploy' /dev/null`;
  t.match(await shell.run(answering('n')), { status: 1, stdout: /Deploy project shop\?[^]*cancelled/ });
  t.strictSame(await project.containers(), []);

  await shell.must(answering('y'));
  const first = await project.containers();
  t.strictSame(
    first.map(({ name }) => name),
    ['shop-db-1', 'shop-migrate-1', 'shop-web-1', 'shop-web-2'],
  );
  t.match(
    JSON.parse(
      (await shell.must(`overlayd deploy -o json ${printed(unasked.stderr, /with (--\w+)/)}`)).stdout,
    ),
    { changed: false },
  );
  t.match(await shell.run('overlayd deploy --dry-run'), { status: 0, stdout: 'Project shop is up to date.' });
  t.strictSame(await project.containers(), first, 'a repetition changes nothing');

  const web = await project.containers('web');
  project.save(shop('v2', '{ echo no such column; false; }'), top);
  t.match(await project.attempt(), {
    status: 1,
    stderr: /"migrate" on host a has exited with code 1[^]*no such column/,
  });
  t.strictSame(await project.containers('web'), web, 'a failed migration keeps the old version');

  const db = { ...shop('v2')['db'], environment: { CHANGED: 'yes' } };
  project.save({ ...shop('v2'), db }, top);
  t.strictSame(await project.deploy('web'), ['run migrate a', 'replace web a', 'replace web b']);
  t.equal(await runs(), 'v1 v2', 'each migration has run once, and the database has stayed');
  t.strictSame(await project.deploy('web'), []);
}

async function checkInPlace(t: Test, project: DeployedProject): Promise<void> {
  const port = (version: string, more = {}): object =>
    server(version, ['a', 'b'], { ports: ['81:80'], ...more });
  const client = (more = {}): object =>
    server('client', ['b'], {
      depends_on: { port: { condition: 'service_started', restart: true } },
      ...more,
    });
  project.save({ port: port('v1'), client: client() });
  await project.deploy();

  const [, onB] = await project.containers('port');
  const clients = await project.containers('client');
  project.save({ port: port('bad', { healthcheck: checkedBy('exit 1') }), client: client() });
  for (const run of ['a bad release', 'its repetition']) {
    t.match(await project.attempt(), { status: 1, stderr: /"port" on host a is unhealthy/ }, run);
    t.strictSame(
      [(await project.containers('port'))[1], ...(await project.containers('client'))],
      [onB, ...clients],
    );
  }

  project.save({ port: port('v2'), client: client() });
  t.strictSame(await project.deploy('port'), ['recreate port a', 'recreate port b']);
  t.strictSame(await project.deploy(), ['replace client b'], 'restart: true holds in a later run');

  project.save({ port: port('v2'), client: client({ scale: 2 }) });
  await project.bed.engine('a').docker('stop', (await project.containers('port'))[0]!.id);
  t.strictSame(await project.deploy(), ['start port a', 'scale client b']);
  t.equal(await project.places('client'), 'b running, b running');

  project.save({ port: port('v2'), debug: server('debug', ['a'], { profiles: ['tools'] }) });
  const flag = printed((await project.attempt()).stderr, /no longer have "client".*with (--[\w-]+)/);
  t.strictSame(await project.deploy(`${flag} --profile tools`), ['remove client b', 'create debug a']);
  t.strictSame(await project.deploy(), [], 'a disabled profile is left alone');
}

async function checkRefusals(t: Test, project: DeployedProject): Promise<void> {
  project.save({ web: server('web', ['a']) });
  await project.deploy();
  const before = await project.containers();
  const web = server('changed', ['a']);
  const cases: [services: object, expected: RegExp, more?: string][] = [
    [
      { web, late: { image: '127.0.0.1:1/none', 'x-hosts': ['b'] } },
      /cannot pull the image of "late" on host b/,
    ],
    [{ web, late: { image: 'none', pull_policy: 'never', 'x-hosts': ['b'] } }, /host b lacks the image none/],
    [{ web, side: server('side', ['b'], { network_mode: 'service:web' }) }, /"web", which does not run on b/],
    [{ web }, /no service "webb".*web/, 'webb'],
    [
      {
        web: { ...web, healthcheck: undefined },
        app: server('app', ['b'], { depends_on: { web: { condition: 'service_healthy' } } }),
      },
      /"web" has no health check/,
    ],
  ];
  for (const [services, expected, more] of cases) {
    project.save(services);
    const { status, stderr } = await project.attempt(more);
    t.not(status, 0);
    t.match(stderr, expected);
  }
  t.strictSame(await project.containers(), before, 'no container has changed');

  project.save({ web: { ...web, networks: ['outer'] } }, { networks: { outer: { external: true } } });
  await project.bed
    .shell({ on: 'a' })
    .must(printed((await project.attempt()).stderr, /Create it with "(.*)"/));
  t.strictSame(await project.deploy(), ['replace web a']);
}

async function checkPace(t: Test, project: DeployedProject): Promise<void> {
  const hook = { command: ['wget', '-Y', 'off', '-qO-', 'http://log/cgi-bin/add?stop'] };
  const save = (version: string, more: object = {}): void =>
    project.save({
      log: shop('')['db'],
      web: server(version, ['b'], { scale: 3, pre_stop: [hook], ...more }),
    });
  save('v1');
  await project.deploy();

  save('v2', { deploy: { update_config: { parallelism: 2 } } });
  const { stderr } = await project.attempt('web');
  t.strictSame(stderr.match(/^(?:starting|removing) .*/gm), [
    'starting paced-web-4, paced-web-5 on b',
    'removing paced-web-1, paced-web-2 on b',
    'starting paced-web-6 on b',
    'removing paced-web-3 on b',
  ]);
  t.equal(await project.exec('log', 'busybox xargs </www/runs'), 'stop stop stop', 'the hooks have run');

  await project.bed.shell({ on: 'b' }).must('overlayd services drain paced-web-4 --force');
  t.strictSame(await project.deploy('web'), ['resume web b']);
  t.strictSame(await project.deploy('web'), []);

  const before = await project.containers();
  save('v3', { healthcheck: { test: 'exit 1', start_period: '1h' } });
  t.match(await project.attempt('--timeout 2s web'), { status: 1, stderr: 'is not ready after 2s' });
  t.strictSame(await project.containers(), before);
}

async function checkPull(t: Test, project: DeployedProject): Promise<void> {
  const a = project.bed.engine('a');
  const config = join(a.host.scratch, 'registry.json');
  const storage = { filesystem: { rootdirectory: join(a.host.scratch, 'registry') } };
  writeFileSync(config, JSON.stringify({ version: 0.1, storage, http: { addr: REGISTRY } }));
  a.host.spawn([`${runtimeDirectory('registry')}/docker-registry`, 'serve', config]);

  const image = `${REGISTRY}/app`;
  await a.docker('create', '--name', 'base', IMAGE);
  const push = async (version: string): Promise<void> => {
    const former = await a.tryDocker('image', 'inspect', '-f', '{{.Id}}', image);
    await a.docker('commit', '-c', `ENV VERSION=${version}`, 'base', image);
    await until('the registry answers', 30_000, async () => (await a.tryDocker('push', image)).status === 0);
    await a.docker('rmi', image);
    if (former.status === 0) await a.docker('tag', former.stdout.trim(), image);
  };
  project.save({ app: server('app', ['a'], { image }) });
  await push('1');
  await project.deploy();
  await push('2');
  t.strictSame(await project.deploy(), []);
  t.strictSame(await project.deploy('--pull'), ['replace app a']);
  t.equal(await project.exec('app', 'echo $VERSION'), '2');
}

/** The project has each setting whose hash Compose computes in its own way. */
async function checkSharedOverride(t: Test, bed: DeployBed, compose: string, name: string): Promise<void> {
  const services = (version: string): object => ({
    db: server('db', ['a'], { volumes: ['/data'], environment: { VERSION: version } }),
    side: server('side', ['a'], {
      command: ['sleep', '9999'],
      network_mode: 'service:db',
      volumes_from: ['db'],
    }),
    api: server(version, ['a'], { depends_on: ['db'], env_file: 'api.env', configs: ['text'] }),
    web: server(version, ['a', 'b'], { depends_on: { api: { condition: 'service_started' } } }),
  });
  const projects = ['laptop', 'a', 'b'].map((on) => new DeployedProject(bed, name, { on, compose }));
  const [outside, ...onHosts] = projects as [DeployedProject, DeployedProject, DeployedProject];
  const save = (version: string): void => {
    for (const project of projects) {
      project.save(services(version), { configs: { text: { content: 'text' } } });
      project.shell.save('api.env', "PRICE='5$'\n");
    }
  };
  const up = async (): Promise<void> => {
    for (const { shell } of onHosts) await shell.must('overlayd compose && docker compose up -d --wait');
  };

  save('v1');
  await bed.hosts.createNetwork(name);
  await up();
  t.strictSame(await outside.deploy(), [], 'from overlayd compose to deploy');

  save('v2');
  t.strictSame(await onHosts[0].deploy(), [
    'recreate db a',
    'replace api a',
    'recreate side a',
    'replace web a',
    'replace web b',
  ]);
  const deployed = await outside.containers();
  t.strictSame(await outside.deploy(), []);
  await up();
  t.strictSame(await outside.containers(), deployed, 'from deploy to overlayd compose');
  await outside.remove();
}

deployTest('overlayd deploy', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  const checks = [
    ['the plan, and a migration', checkOrder, new DeployedProject(bed, 'shop', { compose: COMPOSE_2 })],
    ['services that are recreated in place', checkInPlace, new DeployedProject(bed, 'ports')],
    ['a refusal comes before every change', checkRefusals, new DeployedProject(bed, 'checks')],
    ['several containers of one host', checkPace, new DeployedProject(bed, 'paced')],
    ['an image from a registry', checkPull, new DeployedProject(bed, 'pulled')],
  ] as const;
  for (const [title, check, project] of checks) {
    await t.test(title, (sub) => check(sub, project));
    await project.remove();
  }
  await t.test('one override with Compose 2', (sub) => checkSharedOverride(sub, bed, COMPOSE_2, 'two'));
  await t.test('one override with the newest Compose', (sub) =>
    checkSharedOverride(sub, bed, NEWEST_COMPOSE, 'newest'),
  );
});
