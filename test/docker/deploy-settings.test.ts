/** The settings that `overlayd deploy` refuses, and those that pace an update and fetch images. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { printed } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { DeployedProject, recorder, server } from './deploy-project.ts';
import { IMAGE } from './engine.ts';
import { runtimeDirectory } from './runtime-host.ts';

tap.setTimeout(1_200_000);

const REGISTRY = '127.0.0.1:5000';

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
      log: recorder(),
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

deployTest('the settings of a deployment', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  await new DeployedProject(bed, 'checks').test(t, 'a refusal comes before every change', checkRefusals);
  await new DeployedProject(bed, 'paced').test(t, 'several containers of one host', checkPace);
  await new DeployedProject(bed, 'pulled').test(t, 'an image from a registry', checkPull);
});
