/**
 * Runs the commands and files of the guide "Compose on several hosts" in their order, and the stack file of the
 * migration guide. The images are imitations that consist of busybox and a few scripts.
 */
import tap from 'tap';
import { tokenIn } from '../netns/support/cluster/tokens.ts';
import { NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { bareHostStarter, bareHostsProblem, save, shell } from './bare-hosts.ts';
import { installCompose, prepareDeploying, sshProblem } from './bare-ssh.ts';
import { TypedPage, underRequests } from './typed-page.ts';

tap.setTimeout(1_800_000);

const ROWS = '/var/lib/postgresql/rows';
/** The shell stays the first process, and ends at the stop signal. */
const serving = (text: string): string =>
  `echo ${text} >index.html; trap exit TERM; echo listening; httpd -f & wait`;
/** The script that each image runs. */
const IMAGES = {
  postgres: serving('postgres'),
  'example/shop:1': serving('1'),
  'example/shop:2': serving('2'),
  'example/shop:3': 'echo "cannot read /etc/shop.conf"; exit 1',
  'example/shop:4': serving('4'),
  redis: serving('redis'),
  nginx: serving('nginx'),
  'prom/node-exporter': serving('metrics'),
};
const PROGRAMS = { pg_isready: 'echo accepting connections', migrate: 'wget -qO- http://db/' };

async function addImages(host: SystemdHost): Promise<void> {
  for (const [name, script] of Object.entries(PROGRAMS))
    save(host, `image/bin/${name}`, `#!/bin/sh\n${script}\n`);
  await shell(
    host,
    `cd image/bin && chmod +x * && cp "$(command -v busybox)" . &&
      for name in httpd sh tar wget; do ln -s busybox $name; done &&
      docker rmi busybox && tar -cC .. . | docker import - busybox`,
  );
  for (const [name, script] of Object.entries(IMAGES))
    await shell(host, `tar -cC image . | docker import -c 'CMD ${script}' - ${name}`);
}

rootTest(
  'a project is deployed, updated, moved and removed',
  bareHostsProblem() ?? missing(['curl', 'script']) ?? composeProblem([NEWEST_COMPOSE]) ?? sshProblem(),
  async (t) => {
    const start = await bareHostStarter(t);
    const hosts = { a: await start('a'), b: await start('b'), laptop: await start('laptop') };
    const { a, b, laptop } = hosts;
    await prepareDeploying(hosts, NEWEST_COMPOSE);
    await installCompose(laptop, NEWEST_COMPOSE);
    await shell(laptop, 'systemctl stop docker');
    for (const host of Object.values(hosts)) await shell(host, 'apt install ./overlayd_*.deb');
    await shell(b, `overlayd join ${tokenIn(await shell(a, 'overlayd init'))}`);
    await Promise.all([a, b].map(addImages));

    const adapt = (yaml: string): string =>
      yaml
        .replaceAll('interval: 5s', 'interval: 2s')
        .replace('192.0.2.1', a.host.ipv4)
        .replace('192.0.2.2', b.host.ipv4);
    const page = new TypedPage('docs/guides/compose.md', { hosts, adapt });
    const services = (): Promise<string[]> => {
      const list = `docker ps --format '{{.Label "com.docker.compose.service"}}' | sort | xargs printf '%s '`;
      return Promise.all([a, b].map(async (host) => (await shell(host, list)).trim()));
    };
    const pagesDuring = (heading: string, failures = 0): Promise<string[]> =>
      underRequests(hosts, () => page.follow(t, heading, failures));

    await page.follow(t, 'Place the services');
    t.strictSame(await services(), ['db web', 'web']);
    await shell(a, `docker exec shop-db-1 sh -c 'echo kept >${ROWS}'`);

    t.strictSame(await pagesDuring('Update a service'), ['1', '2'], 'no request fails in an update');
    t.strictSame(await pagesDuring('A bad release', 1), ['2'], 'the old release keeps serving');
    t.strictSame(await pagesDuring('Run a migration first'), ['2', '4'], 'no request fails in a migration');

    await page.follow(t, 'Move a service', 1);
    t.strictSame(await services(), ['web', 'db web']);
    t.equal(
      await shell(a, `overlayd compose exec -T db busybox cat ${ROWS}`),
      'kept\n',
      'the data has moved',
    );
    t.equal(await shell(a, 'docker volume ls -q'), 'shop_data\n', 'the old volume stays');

    await page.follow(t, 'Deploy from a laptop or CI');
    t.match(await page.follow(t, 'Logs, commands and removal'), /listening[^]*accepting connections/);
    t.strictSame(await services(), ['', '']);
    t.equal(await shell(b, 'docker volume ls -q'), 'shop_data\n', '"down" keeps the volume');

    await installCompose(b, NEWEST_COMPOSE);
    page.saveOn(b);
    await page.follow(t, 'Without SSH, or with Podman');
    t.strictSame(await services(), ['web', 'db web']);
    t.strictSame([...page.remaining.keys()], [], 'the test has followed all sections');
    await shell(a, 'overlayd compose down && overlayd services unpublish web 8080');
    for (const host of [a, b]) await shell(host, 'rm compose.override.yaml');

    const migrating = new TypedPage('docs/guides/migrating.md', { hosts });
    await migrating.follow(t, 'Convert a stack file');
    t.strictSame(await services(), ['agent db web', 'agent web']);
    t.strictSame(await underRequests(hosts, async () => undefined), ['nginx'], 'the port answers');
    t.equal(await shell(b, 'docker exec shop-web-1 wget -qO- http://shop_db/'), 'redis\n');
  },
);
