/** Bind mounts keep their data when a project changes between `overlayd compose` and `overlayd deploy`. */
import type { Test } from 'tap';
import { COMPOSE_2 } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import type { DeployShell } from './deploy-bed.ts';
import { SERVICE, STORE, deploy, inside } from './deploy-mounts.ts';

deployTest('bind mounts keep their paths', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  await t.test('from "overlayd compose" to deploy', (t) => checkFromCompose(t, bed));
  await t.test('from deploy to "overlayd compose"', (t) => checkToCompose(t, bed));
});

function saveDatabase(shell: DeployShell, top: string): void {
  shell.save(
    'compose.yaml',
    `${top}
services:
  db: { ${SERVICE}, volumes: ['./data:/data', './db.conf:/db.conf', 'cache:/cache'] }
  web: { ${SERVICE}, volumes: ['./site:/site:ro'], secrets: [key] }
  backup: { ${SERVICE}, volumes: ['./data:/data:ro'] }
secrets: { key: { file: key } }
volumes: { cache: {} }
`,
  );
  for (const name of ['db.conf', 'site/page', 'key']) shell.save(name, 'one');
  shell.save('data/.gitkeep', '');
}

async function containerIds(bed: DeployBed, host: string): Promise<string[]> {
  return (await bed.engine(host).docker('ps', '-aq')).trim().split('\n').sort();
}

async function checkFromCompose(t: Test, bed: DeployBed): Promise<void> {
  const [host, laptop] = [bed.shell({ on: 'b', project: 'first' }), bed.shell({ project: 'first' })];
  for (const shell of [host, laptop]) saveDatabase(shell, 'x-hosts: b');
  const db = (...words: string[]): Promise<string> => inside(bed, 'b', 'first-db-1', ...words);
  await host.must('overlayd networks create first && overlayd compose && docker compose up -d');
  await db('sh', '-c', 'printf production >/data/rows');

  t.strictSame(await deploy(laptop), [], 'from another machine');
  t.match(await bed.sh('b', `cat /run/home/root/${STORE}/first/sources/*`), `${host.directory}/data`);
  t.strictSame(await deploy(host), [], 'on the host itself');
  host.save('site/page', 'two');
  host.save('db.conf', 'two');
  t.strictSame(await deploy(host), ['db', 'web']);

  // Without the records of the deployments, only "down" can tell the next one where the data is.
  await bed.sh('b', `rm -r /run/home/root/${STORE}/first/sources`);
  await laptop.must('overlayd compose down');
  laptop.save('db.conf', 'two');
  laptop.save('data/rows', 'development');
  const refused = await laptop.run('overlayd deploy --yes');
  t.match(refused.stderr, './data/rows of service "db" would overwrite');
  await laptop.must(`overlayd deploy --yes ${/"(--force \w+)"/.exec(refused.stderr)![1]}`);
  t.equal((await db('cat', '/data/rows', '/db.conf')).trim(), 'productiontwo', 'the data outlasts "down"');
}

/** The user "admin" deploys, and then runs `overlayd compose` with sudo. */
async function checkToCompose(t: Test, bed: DeployBed): Promise<void> {
  const options = { project: 'second', compose: COMPOSE_2 };
  const [host, laptop] = [bed.shell({ ...options, on: 'a' }), bed.shell(options)];
  for (const shell of [host, laptop]) saveDatabase(shell, 'x-hosts: a\nx-ssh: { a: admin@a }');
  const rows = async (): Promise<string> =>
    (await inside(bed, 'a', 'second-backup-1', 'cat', '/data/rows')).trim();
  const up = 'SUDO_UID=1000 PATH=$PATH:/usr/bin overlayd compose && docker compose up -d';
  await deploy(laptop);
  await inside(bed, 'a', 'second-db-1', 'sh', '-c', 'printf production >/data/rows');
  const ids = await containerIds(bed, 'a');

  const { stderr } = await host.must(up);
  t.match(stderr, `keep /run/home/admin/${STORE}/second/data/0/data in place of ./data`);
  t.strictSame(await containerIds(bed, 'a'), ids);
  await host.must(`docker compose down && ${up}`);
  t.equal(await rows(), 'production');
  t.strictSame(await deploy(laptop), []);

  await inside(bed, 'a', 'second-db-1', 'chown', '70', '/data');
  laptop.save('data/.gitignore', '*');
  const denied = await laptop.run('overlayd deploy --yes');
  await bed.sh('a', /"sudo (chown .*?)" on the host/.exec(denied.stderr)![1]!);
  t.strictSame(await deploy(laptop), ['backup', 'db']);

  await host.must('docker compose down --volumes');
  saveDatabase(laptop, 'x-hosts: b\nx-ssh: { a: admin@a }');
  t.match((await laptop.run('overlayd deploy --yes')).stderr, 'its data would stay behind on a');
}
