/**
 * Drills for a Compose project that has started on a bridge, because `overlayd compose` was forgotten. h1 has
 * the newest Compose, and h2 has Compose 2.
 */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { dockerTerminal } from '../drills/docker-terminal.ts';
import { runDrill } from '../drills/drill.ts';
import type { Fix } from '../drills/drill.ts';
import type { Terminal } from '../drills/terminal.ts';
import { COMPOSE_2, NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { rootTest } from '../netns/support/guard.ts';
import { DriverHosts } from './driver-hosts.ts';
import { IMAGE, engineProblem } from './engine.ts';
import type { Engine } from './engine.ts';

const WAIT_MS = 45_000;
const problem = testbedProblem()?.message ?? engineProblem() ?? composeProblem([COMPOSE_2, NEWEST_COMPOSE]);

/** A service that serves the files of /data. */
function service(host: string, more: object): object {
  const command = ['sh', '-c', 'mkdir -p /data && exec httpd -f -p 80 -h /data'];
  return { image: IMAGE, stop_signal: 'SIGKILL', command, 'x-hosts': host, ...more };
}

function terminalWith(engine: Engine, compose: string): Terminal {
  const config = join(engine.host.scratch, 'docker-client');
  mkdirSync(join(config, 'cli-plugins'), { recursive: true });
  symlinkSync(compose, join(config, 'cli-plugins', 'docker-compose'));
  return dockerTerminal(engine, { DOCKER_CONFIG: config });
}

const directoryOf = ({ host }: Terminal): string => join(host.scratch, 'shop');
const inProject = (at: Terminal, line: string): Promise<string> => at.type(`cd ${directoryOf(at)}; ${line}`);

function typeInDirectory(fix: Fix, at: Terminal): Promise<string> {
  return fix.do(/ In (\S+), with the same files/, ([, directory]) =>
    at.type([`cd ${directory}`, ...fix.commands].join('; ')),
  );
}

async function reads(at: Terminal, client: string, server: string, text: string): Promise<boolean> {
  const { stdout } = await at.attempt(`docker exec ${client} timeout 2 wget -qO- http://${server}/`);
  return stdout === `${text}\n`;
}

rootTest('a Compose project on a bridge', problem, async (t) => {
  t.setTimeout(600_000);
  const hosts = await DriverHosts.start(t, { hosts: 2, args: ['--docker-networks', 'on'] });
  const [h1, h2] = [terminalWith(hosts.engine(0), NEWEST_COMPOSE), terminalWith(hosts.engine(1), COMPOSE_2)];
  const save = (name: string, project: object): void => {
    for (const at of [h1, h2]) {
      mkdirSync(directoryOf(at), { recursive: true });
      writeFileSync(join(directoryOf(at), name), stringify(project));
    }
  };
  const createNetwork = async (name: string, at: Terminal): Promise<void> => {
    await at.type(`overlayd networks create ${name}`);
    await until(`Docker has ${name}`, WAIT_MS, () => at.succeeds(`docker network inspect ${name}`));
  };
  const write = (at: Terminal, container: string, text: string): Promise<string> =>
    at.type(`docker exec ${container} sh -c 'mkdir -p /data; echo ${text} >/data/index.html'`);
  const names = (at: Terminal): Promise<string> => at.type('docker ps -a --format {{.Names}} | sort | xargs');

  await t.test('the default network, beside a bridge that the file asks for', async (sub) => {
    save('compose.yaml', {
      services: {
        db: service('h1', { volumes: ['data:/data'] }),
        web: service('h2', { networks: ['default', 'local'] }),
        cache: service('h2', { networks: ['local'], volumes: ['/data'] }),
      },
      networks: { local: { driver: 'bridge' } },
      volumes: { data: {} },
    });
    await createNetwork('shop', h1);
    await inProject(h1, 'overlayd compose; docker compose up -d');
    await inProject(h2, 'docker compose up -d');
    await write(h1, 'shop-db-1', 'first');
    await write(h2, 'shop-db-1', 'second');
    await write(h2, 'shop-cache-1', 'cached');

    const what =
      /"shop" runs on this host's bridge "shop_default", apart from .* network "shop" on h1.*: shop-db-1$/;
    await until("h1's doctor names the fault of h2", WAIT_MS, async () =>
      (await h1.doctor('--all')).some((each) => what.test(each.what) && 'host' in each && each.host === 'h2'),
    );
    await runDrill(sub, {
      check: 'compose-bridge',
      what,
      at: h2,
      others: [h1],
      works: () => reads(h2, 'shop-web-1', 'db', 'first'),
      follow: (fix) => typeInDirectory(fix, h2),
    });

    sub.equal(await names(h2), 'shop-cache-1 shop-web-1\n', 'the second database is gone');
    const saved = await h2.type(`docker run --rm -v shop_data:/data ${IMAGE} busybox cat /data/index.html`);
    sub.equal(saved, 'second\n', 'its data is still in the volume');
    sub.ok(await reads(h2, 'shop-web-1', 'cache', 'cached'), 'an anonymous volume stays with its service');
    for (const at of [h1, h2]) await inProject(at, 'docker compose down; rm compose.override.yaml');
  });

  await t.test("a bridge with the name of the cluster's network, from -p and -f", async (sub) => {
    save('my stack.yaml', {
      services: {
        db: service('h2', { networks: ['back'] }),
        web: service('h1', { networks: ['back'], volumes: ['/data'] }),
      },
      networks: { back: {} },
    });
    const flags = "-p till -f 'my stack.yaml'";
    await inProject(h1, `docker compose ${flags} up -d web`);
    await write(h1, 'till-web-1', 'kept');
    await createNetwork('till_back', h2);
    await inProject(h2, `overlayd compose ${flags}; docker compose ${flags} -f compose.override.yaml up -d`);
    await write(h2, 'till-db-1', 'first');

    await until('the taken name is an effect', WAIT_MS, async () =>
      (await h1.doctor()).some((each) => each.check === 'docker-networks' && each.causedBy !== undefined),
    );
    await runDrill(sub, {
      check: 'compose-bridge',
      what: /"till" runs on this host's bridge "till_back"/,
      at: h1,
      others: [h2],
      works: () => reads(h1, 'till-web-1', 'db', 'first'),
      follow: (fix) => typeInDirectory(fix, h1),
    });
    sub.equal(await names(h1), 'till-web-1\n');
    sub.ok(await reads(h2, 'till-db-1', 'web', 'kept'), 'an anonymous volume stays with its service');
  });
});
