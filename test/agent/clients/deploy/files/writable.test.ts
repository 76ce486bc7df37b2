import { execSync } from 'node:child_process';
import { hash } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { deployedPaths } from '../../../../../agent/clients/compose/mounts/deployed-paths.ts';
import { storeOf } from '../../../../../agent/clients/compose/mounts/store.ts';
import type { OverlaydError } from '../../../../../agent/platform/base/errors.ts';
import { Machines, read, save } from './machines.ts';

const CONFLICT = { message: /would overwrite or mix with what has been written on host a/ };

/** Runs the command in the hint of a refused plan. */
async function typeFix(machines: Machines): Promise<void> {
  const { hint = '' } = (await machines.plan().catch((error: unknown) => error)) as OverlaydError;
  execSync(/run "([^"]+)"/.exec(hint)![1]!);
}

await t.test('a changed file arrives just before its service is recreated', async (t) => {
  const machines = new Machines(t, { web: ['./nginx.conf:/c'], other: ['./nginx.conf:/c'] });
  machines.save('nginx.conf', 'one');
  await machines.deploy();
  const path = machines.mounted('web');
  t.strictSame(await machines.deploy(), {});
  t.equal(await machines.hasData('web'), false);

  machines.save('nginx.conf', 'two');
  const files = await machines.plan();
  await files.send(['web', 'other'], () => undefined);
  t.equal(read(path), 'one');
  await files.update('web');
  t.equal(read(path), 'two');

  machines.start('web', () => path);
  t.strictSame(await machines.deploy(), { other: './nginx.conf has changed' }, 'the next run completes it');
  t.strictSame(machines.progress, []);
  t.strictSame(await machines.deploy(), {});
});

await t.test('changes of a directory leave the files of containers alone', async (t) => {
  const machines = new Machines(t, { web: ['./app:/app'] });
  for (const name of ['main', 'state', 'run', 'old/a', 'used/a', 'was-file', 'was-directory/a', 'lost/a'])
    machines.save(`app/${name}`, 'one');
  await machines.deploy();
  const path = machines.mounted('web');
  for (const name of ['state', 'cache/x', 'used/x']) save(join(path, name), 'written');
  rmSync(join(path, 'lost'), { recursive: true });
  t.strictSame(await machines.deploy(), {});
  t.equal(await machines.hasData('web'), true);

  for (const name of ['old', 'used', 'was-file', 'was-directory'])
    rmSync(machines.local(`app/${name}`), { recursive: true });
  for (const name of ['main', 'new/a', 'was-file/a', 'was-directory', 'lost/b'])
    machines.save(`app/${name}`, 'two');
  chmodSync(machines.local('app/run'), 0o755);
  await machines.deploy();
  const found = readdirSync(path, { recursive: true, encoding: 'utf8' })
    .sort()
    .map((name) => (statSync(join(path, name)).isFile() ? `${name}=${read(path, name)}` : name));
  const expected = `cache cache/x=written lost lost/b=two main=two new new/a=two run=one state=written used
    used/x=written was-directory=two was-file was-file/a=two`;
  t.strictSame(found, expected.split(/\s+/));
  t.equal(statSync(join(path, 'run')).mode & 0o777, 0o755);
  t.strictSame(await machines.deploy(), {});
});

await t.test('a conflict changes nothing, and both fixes work', async (t) => {
  const machines = new Machines(t, { web: ["./it's:/app"] });
  const saveAll = (text: string): void => ['a', 'b'].forEach((name) => machines.save(`it's/${name}`, text));
  saveAll('one');
  await machines.deploy();
  const path = machines.mounted('web');
  save(join(path, 'b'), 'written');
  saveAll('two');
  await t.rejects(machines.deploy(), { message: /^\.\/it's\/b of service "web" would overwrite/ });
  await typeFix(machines);
  await machines.deploy();
  t.strictSame([read(path, 'a'), read(path, 'b'), read(path, 'b.old')], ['two', 'two', 'written']);

  save(join(path, 'b'), 'written');
  saveAll('three');
  machines.isForced = true;
  t.strictSame(await machines.deploy(), {});
  machines.isForced = false;
  t.match((await machines.plan()).warnings[0], /the changes of \.\/it's are not sent/);
  t.strictSame([read(path, 'a'), read(path, 'b')], ['two', 'written']);
});

await t.test('a write between the plan and the update is kept', async (t) => {
  const machines = new Machines(t, { web: ['./state:/s'] });
  machines.save('state', 'one');
  await machines.deploy();
  machines.save('state', 'two');
  const files = await machines.plan();
  await files.send(['web'], () => undefined);
  save(machines.mounted('web'), 'written');
  await t.rejects(files.update('web'), { message: /has changed since the plan was made/ });
  t.equal(read(machines.mounted('web')), 'written');
});

await t.test('a half-made change is completed or undone', async (t) => {
  const machines = new Machines(t, { web: ['./app:/app'] });
  machines.save('app/a', 'one');
  await machines.deploy();
  const path = machines.mounted('web');
  machines.save('app/a', 'two');
  machines.save('app/b', 'two');
  const files = await machines.plan();
  await files.send(['web'], () => undefined);
  // The host cannot use its temporary name for "b", and so stops after "a".
  const obstacle = join(path, `.overlayd-${hash('sha256', join(path, 'b')).slice(0, 12)}`);
  mkdirSync(obstacle);
  await t.rejects(files.update('web'), { code: 'OVL_DEPLOY_FILES' });
  t.equal(read(path, 'a'), 'two');

  rmSync(obstacle, { recursive: true });
  machines.save('app/a', 'one');
  t.strictSame(Object.keys(await machines.deploy()), ['web']);
  t.strictSame([read(path, 'a'), read(path, 'b')], ['one', 'two']);
});

await t.test("the data of a run on the laptop never reaches the host's data", async (t) => {
  const machines = new Machines(t, { db: ['./data:/data'] });
  await typeFix(machines);
  machines.save('data/.gitignore', '*');
  await machines.deploy();
  const path = machines.mounted('db');
  t.equal(await machines.hasData('db'), false);
  save(join(path, 'production'), 'rows');

  machines.save('data/development', 'rows');
  await t.rejects(machines.deploy(), CONFLICT);
  rmSync(machines.local('data'), { recursive: true });
  t.strictSame(await machines.deploy(), {}, 'the source may be missing');
  machines.containers = [];
  t.equal(await machines.hasData('db'), true);
  await machines.deploy();
  t.strictSame(readdirSync(machines.mounted('db')), ['.gitignore', 'production']);
});

await t.test('a source that cannot be sent may leave the host its data', async (t) => {
  const machines = new Machines(t, { db: ['./data:/data'] });
  machines.save('data/seed', 'one');
  await machines.deploy();
  execSync('mkfifo pipe', { cwd: machines.local('data') });
  await t.rejects(machines.plan(), { message: /a named pipe/, hint: /--force db/ });
  machines.isForced = true;
  await machines.deploy();
  machines.isForced = false;
  t.strictSame(await machines.deploy(), {});

  rmSync(machines.local('data/pipe'));
  rmSync(machines.mounted('db'), { recursive: true });
  t.match((await machines.plan()).warnings[0], /no longer exists on host a/);
});

await t.test('emptying a seed that the host has changed deletes nothing', async (t) => {
  const machines = new Machines(t, { db: ['./data:/data'] });
  machines.save('data/version', '1');
  machines.save('data/rows', 'seed');
  await machines.deploy();
  save(join(machines.mounted('db'), 'rows'), 'production');
  for (const name of ['version', 'rows']) rmSync(machines.local(`data/${name}`));
  await t.rejects(machines.deploy(), CONFLICT);
  t.strictSame(readdirSync(machines.mounted('db')), ['rows', 'version']);
});

await t.test('a link in place of a directory is not followed', async (t) => {
  const machines = new Machines(t, { web: ['./app:/app'] });
  machines.save('app/conf/a', 'one');
  await machines.deploy();
  const outside = join(machines.root, 'outside');
  renameSync(join(machines.mounted('web'), 'conf'), outside);
  symlinkSync(outside, join(machines.mounted('web'), 'conf'));
  machines.save('app/conf/a', 'two');
  await t.rejects(machines.deploy(), CONFLICT);
  t.equal(read(outside, 'a'), 'one');
});

await t.test("an existing container's paths stay, also once it is gone", async (t) => {
  const machines = new Machines(t, { db: ['./data:/data', './db.conf:/db.conf'] });
  const own = join(machines.root, 'srv/shop');
  save(join(own, 'data/rows'), 'production');
  save(join(own, 'db.conf'), 'one');
  machines.save('db.conf', 'one');
  mkdirSync(machines.local('data'));
  machines.start('db', (target) => join(own, target));
  t.strictSame(await machines.deploy(), {});

  machines.containers = [];
  machines.save('db.conf', 'two');
  await machines.deploy();
  t.strictSame([machines.mounted('db'), read(own, 'db.conf')], [join(own, 'data'), 'two']);

  renameSync(own, `${own}.unmounted`);
  await t.rejects(machines.plan(), { message: /the directory above that path is missing/ });
  machines.isForced = true;
  await machines.deploy();
  machines.isForced = false;
  machines.containers = [];
  await machines.deploy();
  t.equal(machines.mounted('db'), join(storeOf('shop'), 'data/0/data'));
  t.notOk(existsSync(own));
});

await t.test('a differing file of an existing container is not overwritten', async (t) => {
  const machines = new Machines(t, { db: ['./db.conf:/c'] });
  const own = join(machines.root, 'srv/db.conf');
  save(own, 'written');
  machines.save('db.conf', 'one');
  machines.start('db', () => own);
  await t.rejects(machines.deploy(), CONFLICT);
  await typeFix(machines);
  t.strictSame(await machines.deploy(), { db: './db.conf has changed' });
  t.equal(read(own), 'one');
});

await t.test('another source in the file gives another path', async (t) => {
  const machines = new Machines(t, { db: ['./old/data:/data'] });
  machines.save('old/data/a', 'one');
  machines.save('data/a', 'two');
  await machines.deploy();
  machines.mounts = { db: ['./data:/data'] };
  t.not((await machines.plan()).sourceOf('db', '/data'), machines.mounted('db'));
});

await t.test('services share a source and its parts', async (t) => {
  const mounts = { writer: ['./site/files:/f'], inner: ['./site/files/conf:/c:ro'], outer: ['./site:/s:ro'] };
  const machines = new Machines(t, mounts);
  machines.save('site/files/conf/a', 'one');
  machines.save('site/index', 'one');
  await machines.deploy(['writer']);
  save(join(machines.mounted('writer'), 'upload'), 'written');
  await machines.deploy(['inner', 'outer']);
  t.equal(machines.mounted('inner'), join(machines.mounted('writer'), 'conf'));
  t.equal(machines.mounted('outer'), dirname(machines.mounted('writer')));
  t.equal(read(machines.mounted('outer'), 'index'), 'one');

  machines.save('site/index', 'two');
  t.strictSame(await machines.deploy(), { outer: './site/index has changed' });
  machines.save('site/files/conf/a', 'two');
  await machines.deploy(['inner']);
  machines.save('site/files/conf/a', 'three');
  t.strictSame(Object.keys(await machines.deploy()), ['writer', 'inner', 'outer']);
  t.equal(read(machines.mounted('inner'), 'a'), 'three');
  t.strictSame(await machines.deploy(), {});
});

await t.test("on the host itself, edits count and a container's writes do not", async (t) => {
  const machines = new Machines(t, { web: ['./nginx.conf:/c'], db: ['./data:/d'] });
  machines.isLocal = true;
  machines.save('nginx.conf', 'one');
  await typeFix(machines);
  machines.save('data/db.conf', 'one');
  await machines.deploy();
  t.equal(machines.mounted('db'), machines.local('data'));
  machines.save('data/rows', 'written');
  t.strictSame(await machines.deploy(), {});

  machines.save('nginx.conf', 'two');
  machines.save('data/db.conf', 'two');
  t.strictSame(await machines.deploy(), {
    web: './nginx.conf has changed',
    db: './data/db.conf has changed',
  });
  t.strictSame(await machines.deploy(), {});
});

await t.test('"overlayd compose" keeps deployed data, also without a container', async (t) => {
  const machines = new Machines(t, { db: ['./data:/d'], backup: ['./data:/d:ro'] });
  mkdirSync(machines.local('data'));
  await machines.deploy();
  const path = machines.mounted('db');
  const { paths, warnings } = await deployedPaths(
    machines.project().project,
    machines.directory,
    ['db', 'backup'],
    [],
  );
  t.strictSame([...paths.values()], [path, path]);
  t.equal(warnings.length, 1);

  const [record = ''] = readdirSync(join(storeOf('shop'), 'sources'));
  save(join(storeOf('shop'), 'sources', record), '{');
  await t.rejects(machines.plan(), { message: /it is damaged/ });
});
