/** The plan of `overlayd deploy`, and its order across hosts. */
import tap from 'tap';
import type { Test } from 'tap';
import { COMPOSE_2, printed } from '../netns/support/commands/compose-shell.ts';
import { findProgram } from '../programs.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { DeployedProject, checkedBy, recorder, server } from './deploy-project.ts';
import { IMAGE, serving } from './engine.ts';

tap.setTimeout(1_200_000);

/** The migration fails unless the database listens, and the application unless the migration has run. */
function shop(version: string, migration = 'true'): Record<string, object> {
  return {
    db: recorder(),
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

deployTest('the order of a deployment', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  await new DeployedProject(bed, 'shop', { compose: COMPOSE_2 }).test(
    t,
    'the plan, and a migration',
    checkOrder,
  );
  await new DeployedProject(bed, 'ports').test(t, 'services that are recreated in place', checkInPlace);
});
