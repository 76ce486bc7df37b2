import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { deployedPaths } from '../../../../../agent/clients/compose/mounts/deployed-paths.ts';
import { storeOf } from '../../../../../agent/clients/compose/mounts/store.ts';
import { readTree, signatureOf } from '../../../../../agent/clients/compose/mounts/tree.ts';
import { Machines, read, save } from './machines.ts';

const listing = async (root: string): Promise<string[][]> =>
  (await readTree(root)).map((entry) => [entry.path, signatureOf(entry)]);

await t.test('a tree arrives with odd names, modes, links and times', async (t) => {
  const machines = new Machines(t, { web: ["../a b'$x:/site:ro"] });
  const source = machines.local("../a b'$x");
  for (const name of ['-rf', 'a\nb', '"$(x)"', 'grüße/日本', '__proto__', 'closed/run'])
    save(join(source, name), name);
  save(join(source, 'empty'), '');
  save(join(source, 'large'), randomBytes(300_000));
  mkdirSync(join(source, 'nothing'));
  symlinkSync('/etc/passwd', join(source, 'link'));
  symlinkSync('missing', join(source, 'dangling'));
  chmodSync(join(source, 'closed/run'), 0o750);
  chmodSync(join(source, 'closed'), 0o555);

  await machines.plan();
  t.strictSame(readdirSync(machines.home), [], 'the plan writes nothing');
  await machines.deploy();
  const copy = machines.mounted('web');
  t.strictSame(await listing(copy), await listing(source));
  t.ok(Math.abs(statSync(join(copy, '-rf')).mtimeMs - statSync(join(source, '-rf')).mtimeMs) <= 1);
  t.equal(statSync(storeOf('shop')).mode & 0o777, 0o700);

  t.strictSame(await machines.deploy(), {});
  machines.containers = [];
  await machines.deploy();
  t.strictSame(machines.progress, [], 'the host has the copy');

  chmodSync(join(source, '-rf'), 0o700);
  t.strictSame(await machines.deploy(), { web: "../a b'$x has changed" });
  t.notOk(existsSync(copy), 'the unused copy is removed');
});

await t.test('an old container keeps its copy, and only used files are sent', async (t) => {
  const machines = new Machines(t, { web: ['./web.conf:/c:ro'], api: ['./api.conf:/c:ro'] });
  machines.save('web.conf', 'one');
  await machines.deploy(['web']);
  t.strictSame(machines.progress, ['sending ./web.conf']);

  machines.save('web.conf', 'two');
  const files = await machines.plan(['web']);
  await files.send(['web'], () => undefined);
  await files.prune();
  t.equal(read(machines.mounted('web')), 'one');
  t.equal(read(files.sourceOf('web', '/c')!), 'two');
});

await t.test('the directory that Docker makes for a removed copy is not taken for the copy', async (t) => {
  const machines = new Machines(t, { web: ['./web.conf:/c:ro'] });
  machines.save('web.conf', 'one');
  await machines.deploy();
  const copy = machines.mounted('web');
  rmSync(dirname(copy), { recursive: true });
  mkdirSync(copy, { recursive: true });
  t.strictSame(await machines.deploy(), { web: './web.conf has changed' });
  t.equal(read(copy), 'one');
});

await t.test('a path with the same content stays until it changes', async (t) => {
  const machines = new Machines(t, { web: ['./conf:/c:ro'] });
  const own = join(machines.root, 'srv/conf');
  machines.save('conf/a', 'one');
  save(join(own, 'a'), 'one');
  machines.start('web', () => own);
  t.strictSame(await machines.deploy(), {});
  t.equal((await machines.plan()).sourceOf('web', '/c'), own);

  machines.save('conf/a', 'two');
  save(join(own, 'a'), 'two');
  t.strictSame(await machines.deploy(), { web: './conf has changed' }, 'the container has seen the old file');
  t.ok(machines.mounted('web').startsWith(machines.home));
});

await t.test('"overlayd compose" keeps a deployed copy while the content is equal', async (t) => {
  const machines = new Machines(t, { web: ['./web.conf:/c:ro'] });
  machines.save('web.conf', 'one');
  await machines.deploy();
  const ask = (): ReturnType<typeof deployedPaths> =>
    deployedPaths(machines.project().project, machines.directory, ['web'], machines.containers);
  const kept = await ask();
  t.strictSame([...kept.paths.values()], [machines.mounted('web')]);
  t.match(kept.warnings[0], /keep the deployed copy of \.\/web\.conf/);

  machines.save('web.conf', 'two');
  t.strictSame(await ask(), { paths: new Map(), warnings: [] });
});

await t.test('sources that cannot be sent are refused', async (t) => {
  const machines = new Machines(t, { web: ['./conf:/c:ro'] });
  await t.rejects(machines.plan(), { message: 'service "web" mounts ./conf, which does not exist' });
  symlinkSync('elsewhere', machines.local('conf'));
  await t.rejects(machines.plan(), { message: /which is a link to a missing file/ });

  mkdirSync(machines.local('elsewhere'));
  execFileSync('mkfifo', [machines.local('conf/pipe')]);
  await t.rejects(machines.plan(), { message: /cannot send \.\/conf\/pipe .* a named pipe/ });
  rmSync(machines.local('conf/pipe'));
  const latin = Buffer.from(machines.local('conf/\xe4'), 'latin1');
  writeFileSync(latin, '');
  await t.rejects(machines.plan(), { message: /its name is not UTF-8/ });
  rmSync(latin);

  machines.save('conf/a', 'one');
  const files = await machines.plan();
  machines.save('conf/a', 'two');
  await t.rejects(
    files.send(['web'], () => undefined),
    { message: 'a has changed since the plan was made' },
  );
  t.notOk(existsSync(files.sourceOf('web', '/c')!));
});

await t.test("an absolute path is the host's own", async (t) => {
  const machines = new Machines(t, {});
  const own = join(machines.root, 'srv');
  machines.mounts = {
    web: [`${own}:/a:ro`, '/run/overlayd/discovery/new:/b:ro', `${machines.local('x')}:/x:ro`],
  };
  machines.save('x', 'in the project');
  await t.rejects(machines.plan(), {
    message: `service "web" mounts ${own}, which does not exist on host a`,
  });
  mkdirSync(own);
  await machines.deploy();
  t.equal(machines.mounted('web'), own);
  t.strictSame(machines.progress, ['sending ./x']);
});

await t.test('the host refuses paths outside a source', async (t) => {
  const { link, home } = new Machines(t, {});
  const entry = (path: string, kind: string, content = ''): object => ({
    path,
    kind,
    content,
    sizeBytes: 0,
    mode: 0o755,
    uid: 0,
    gid: 0,
    modifiedMs: 0,
  });
  const root = entry('.', 'directory');
  for (const request of [
    { project: '..', id: 'a', tree: [root] },
    { project: 'shop', id: '../a', tree: [root] },
    { project: 'shop', id: 'a', tree: [root, entry('../x', 'directory')] },
    { project: 'shop', id: 'a', tree: [root, entry(join(home, 'x'), 'directory')] },
    { project: 'shop', id: 'a', tree: [root, entry('l', 'link', home), entry('l/x', 'directory')] },
  ])
    await t.rejects(link.call('files-copy', request), { message: /the request about files is invalid/ });
  t.strictSame(readdirSync(home), []);
});
