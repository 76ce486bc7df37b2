/** `overlayd deploy` brings a project's files to hosts that have no copy of it. */
import { randomBytes } from 'node:crypto';
import { chmodSync, chownSync, writeFileSync } from 'node:fs';
import type { Test } from 'tap';
import { COMPOSE_2, NEWEST_COMPOSE } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { IDLE, SERVICE, STORE, deploy, inside } from './deploy-mounts.ts';
import { IMAGE } from './engine.ts';

deployTest("the project's files arrive", async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  await t.test('with Compose 2', (t) => checkKinds(t, bed, COMPOSE_2, 'old'));
  await t.test('with the newest Compose', (t) => checkKinds(t, bed, NEWEST_COMPOSE, 'new'));
});

/** The login on host a is not root. */
async function checkKinds(t: Test, bed: DeployBed, compose: string, project: string): Promise<void> {
  const shell = bed.shell({ compose, project });
  shell.save('.env', 'TOKEN=token$$1\n');
  shell.save("../common/it's $x", 'outside1 ');
  shell.save('app/Dockerfile', `FROM ${IMAGE}\nCOPY built /built\n`);
  for (const name of ['app/built', 'site/-page', 'part/conf', 'config', 'key']) shell.save(name, `${name}1 `);
  shell.save('app.env', 'COLOUR=red1\n');
  writeFileSync(shell.path('site/large'), randomBytes(10_000_000));
  chownSync(shell.path('key'), 70, 70);
  chmodSync(shell.path('key'), 0o600);
  shell.save(
    'part/compose.yaml',
    `services: { part: { ${SERVICE}, x-hosts: a, volumes: ['./conf:/conf'] } }`,
  );
  const saveProject = (text: string): void =>
    shell.save(
      'compose.yaml',
      `x-ssh: { a: admin@a }
include: [part/compose.yaml]
services:
  web: { ${SERVICE}, x-hosts: a, user: '80', configs: [file],
    volumes: ['./site:/site:ro', { type: bind, source: "../common/it's $$x", target: /outside, read_only: true }] }
  vault: { ${SERVICE}, x-hosts: b, user: '70', secrets: [key] }
  inline: { ${SERVICE}, x-hosts: b, configs: [text] }
  token: { ${SERVICE}, x-hosts: b, secrets: [token] }
  app: { build: app, ${IDLE}, x-hosts: b }
  env: { ${SERVICE}, x-hosts: a, env_file: app.env }
configs: { file: { file: config }, text: { content: '${text} ' } }
secrets: { key: { file: ./key }, token: { environment: TOKEN } }
`,
    );
  const on = (host: string, service: string, ...words: string[]): Promise<string> =>
    inside(bed, host, `${project}-${service}-1`, ...words);
  const seen = async (): Promise<string[]> => {
    const texts = await Promise.all([
      on('a', 'web', 'cat', '/site/-page', '/outside', '/file'),
      on('a', 'part', 'cat', '/conf'),
      on('a', 'env', 'sh', '-c', 'echo $COLOUR'),
      on('b', 'vault', 'cat', '/run/secrets/key'),
      on('b', 'inline', 'cat', '/text'),
      on('b', 'token', 'cat', '/run/secrets/token'),
      on('b', 'app', 'cat', '/built'),
    ]);
    return texts.flatMap((text) => text.trim().split(' '));
  };
  const expected = (version: number): string[] =>
    'site/-page outside config part/conf red key text token$ app/built'
      .split(' ')
      .map((name) => name + version);
  const all = ['app', 'env', 'inline', 'part', 'token', 'vault', 'web'];

  saveProject('text1');
  t.strictSame(await deploy(shell), all);
  t.strictSame(await seen(), expected(1));
  t.equal(
    (await on('a', 'web', 'md5sum', '/site/large')).slice(0, 32),
    (await shell.must('md5sum site/large')).stdout.slice(0, 32),
  );
  t.equal(await bed.sh('a', `grep -rl key1 /run/home/admin/${STORE} || true`), '', 'a has no secret of b');
  t.strictSame(await deploy(shell), []);

  await shell.must(
    `sed -i 's/1\\( *\\)$/2\\1/' .env ../common/* app/built site/-page part/conf config key app.env`,
  );
  saveProject('text2');
  t.strictSame(await deploy(shell), all);
  t.strictSame(await seen(), expected(2));
  t.equal(
    await bed.sh('a', `ls /run/home/admin/${STORE}/${project}/copies | wc -l`),
    '3',
    'old copies are gone',
  );
}
