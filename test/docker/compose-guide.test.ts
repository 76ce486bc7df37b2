/**
 * Runs the commands and files of the guide "Compose on several hosts" in their order, and the stack file of
 * the migration guide. The images are imitations that consist of busybox and a few scripts.
 */
import tap from 'tap';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { IMAGE } from './engine.ts';
import type { Engine } from './engine.ts';
import { TypedPage, underRequests } from './typed-page.ts';

tap.setTimeout(1_800_000);

const ROWS = '/var/lib/postgresql/rows';
/** The shell stays the first process, and ends at the stop signal. */
const running = (command: string): string => `trap exit TERM; ${command} & wait`;
const serving = (text: string): string => running(`echo ${text} >index.html; echo listening; httpd -f`);
/** The script that each image runs. */
const IMAGES = {
  postgres: serving('postgres'),
  'example/shop:1': serving('1'),
  'example/shop:2': serving('2'),
  'example/shop:3': running('echo "cannot read /etc/shop.conf"; sleep 86400'),
  'example/shop:4': serving('4'),
  redis: serving('redis'),
  nginx: serving('nginx'),
  'prom/node-exporter': serving('metrics'),
};
const PROGRAMS = {
  pg_isready: 'echo accepting connections',
  migrate: 'wget -qO- http://db/',
  tar: 'exec busybox tar "$@"',
};

async function addImages(engine: Engine): Promise<void> {
  const installs = Object.entries(PROGRAMS).map(
    ([name, script]) =>
      `printf '#!/bin/sh\\n%s\\n' '${script}' >/bin/${name} && busybox chmod +x /bin/${name}`,
  );
  await engine.docker('run', '--name', 'base', '--network', 'none', IMAGE, 'sh', '-c', installs.join(' && '));
  await engine.docker('commit', 'base', 'busybox');
  for (const [name, script] of Object.entries(IMAGES))
    await engine.docker('commit', '-c', `CMD ${script}`, 'base', name);
  await engine.docker('rm', 'base');
}

deployTest('a project is deployed, updated, moved and removed', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  const { engines } = bed.hosts;
  const machines = engines.map(({ host }) => host);
  for (const machine of machines) await machine.exec(['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
  await Promise.all(engines.map(addImages));
  const shells = { a: bed.shell({ on: 'a' }), b: bed.shell({ on: 'b' }), laptop: bed.shell() };
  const { a, b, laptop } = shells;

  const adapt = (yaml: string): string =>
    yaml.replace('192.0.2.1', machines[0]!.ipv4).replace('192.0.2.2', machines[1]!.ipv4);
  const page = new TypedPage('docs/guides/compose.md', shells, adapt);
  const onBoth = (...words: readonly string[]): Promise<string[]> =>
    Promise.all(engines.map(async (engine) => (await engine.docker(...words)).split('\n').sort().join(' ')));
  const services = (): Promise<string[]> =>
    onBoth('ps', '--format', '{{.Label "com.docker.compose.service"}}');
  const pagesDuring = (heading: string, failures = 0): Promise<string[]> =>
    underRequests(machines, () => page.follow(t, heading, failures));

  await page.follow(t, 'Place the services');
  t.strictSame(await services(), ['db web', 'web']);
  await a.must(`docker exec shop-db-1 sh -c 'echo kept >${ROWS}'`);

  t.strictSame(await pagesDuring('Update a service'), ['1', '2'], 'no request fails in an update');
  t.strictSame(await pagesDuring('A bad release', 1), ['2'], 'the old release keeps serving');
  t.strictSame(await pagesDuring('Run a migration first'), ['2', '4'], 'no request fails in a migration');

  await page.follow(t, 'Move a service', 1);
  t.strictSame(await services(), ['web', 'db web']);
  t.equal((await b.must(`docker exec shop-db-1 busybox cat ${ROWS}`)).stdout, 'kept\n', 'the data has moved');

  page.share(laptop);
  await page.follow(t, 'Deploy from a laptop or CI');
  t.match(await page.follow(t, 'Logs, commands and removal'), /listening[^]*accepting connections/);
  t.strictSame(await services(), ['', '']);
  t.strictSame(await onBoth('volume', 'ls', '-q'), ['shop_data', 'shop_data'], 'no volume is deleted');

  page.share(b);
  await page.follow(t, 'Without SSH, or with Podman');
  t.strictSame(await services(), ['web', 'db web']);
  t.strictSame([...page.remaining.keys()], [], 'the test has followed all sections');
  await a.must('overlayd compose down && overlayd services unpublish web 8080');

  const migrating = new TypedPage('docs/guides/migrating.md', {
    a: bed.shell({ on: 'a', project: 'stack' }),
  });
  await migrating.follow(t, 'Convert a stack file');
  t.strictSame(await services(), ['agent db web', 'agent web']);
  t.strictSame(await underRequests(machines, async () => undefined), ['nginx'], 'the port answers');
  t.equal((await b.must('docker exec shop-web-1 wget -qO- http://shop_db/')).stdout, 'redis\n');
});
