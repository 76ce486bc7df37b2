/** The packages contain the pinned Node.js, or are not built. A script in place of npm plays the registry. */
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, cpSync, existsSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import type { Test } from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

const PACKAGING = fileURLToPath(new URL('packaging/', PROGRAM_ROOT));
const PROGRAM = 'another program';

function registry(t: Test) {
  const directory = t.testdir({
    bin: { npm: '#!/bin/sh\necho "$@" >"${0%/*}/asked"; cp "${0%/*}/node.tgz" . && echo node.tgz\n' },
    package: { bin: { node: PROGRAM }, LICENSE: 'the licence' },
    out: {},
  });
  chmodSync(join(directory, 'bin/npm'), 0o755);
  execFileSync('tar', ['-czf', 'bin/node.tgz', 'package'], { cwd: directory });
  const run = (script: string, args: string | string[], more = {}) => {
    const env = { ...process.env, NODE_DIST: '', PATH: `${directory}/bin:${process.env['PATH']}`, ...more };
    return spawnSync(script, [args].flat(), { cwd: directory, env, encoding: 'utf8' });
  };
  return { directory, run };
}

for (const [script, argument] of [
  ['deb.sh', 'out'],
  ['image.sh', 'out/image.tar'],
  ['managed-plugin/pack.sh', 'out'],
] as const) {
  void tap.test(`${script} stops if the registry delivers another program`, async (t) => {
    const { directory, run } = registry(t);
    t.match(run(join(PACKAGING, script), argument), {
      status: 1,
      stderr: /has the SHA-256 \w{64}, but .* lists \w{64}/,
    });
    t.match(readFileSync(join(directory, 'bin/asked'), 'utf8'), / node-linux-\w+@26\.\d+\.\d+$/m);
    const written = readdirSync(join(directory, 'out'), { recursive: true, withFileTypes: true });
    t.strictSame(
      written.filter((entry) => entry.isFile()),
      [],
    );
  });
}

void tap.test('node.sh delivers a program with the pinned hash', async (t) => {
  const { directory, run } = registry(t);
  cpSync(join(PACKAGING, 'node.sh'), join(directory, 'node.sh'));
  const hash = createHash('sha256').update(PROGRAM).digest('hex');
  writeFileSync(
    join(directory, 'node.sha256'),
    `26.1.0 other ${'0'.repeat(64)}\n26.1.0 ${process.arch} ${hash}\n`,
  );
  t.equal(run('./node.sh', 'out').status, 0);
  t.equal(readFileSync(join(directory, 'out/node'), 'utf8'), PROGRAM);
  t.equal(readFileSync(join(directory, 'out/LICENSE'), 'utf8'), 'the licence');
});

void tap.test('NODE_DIST replaces the pinned program, with a notice and without a download', async (t) => {
  const { directory, run } = registry(t);
  const done = run(join(PACKAGING, 'node.sh'), 'out', { NODE_DIST: join(directory, 'package') });
  t.match(done, { status: 0, stderr: /instead of the pinned one/ });
  t.equal(readFileSync(join(directory, 'out/node'), 'utf8'), PROGRAM);
  t.notOk(existsSync(join(directory, 'bin/asked')));
});

const OTHER = process.arch === 'x64' ? { debian: 'arm64', node: 'arm64' } : { debian: 'amd64', node: 'x64' };

void tap.test('a package for another architecture asks for the Node.js of that architecture', async (t) => {
  const { directory, run } = registry(t);
  t.match(run(join(PACKAGING, 'deb.sh'), `--arch=${OTHER.debian}`), { status: 1, stderr: /has the SHA-256/ });
  t.match(readFileSync(join(directory, 'bin/asked'), 'utf8'), ` node-linux-${OTHER.node}@`);
});

void tap.test('deb.sh refuses an unknown architecture, and a NODE_DIST of the wrong one', async (t) => {
  const { directory, run } = registry(t);
  const script = join(PACKAGING, 'deb.sh');
  for (const argument of ['--arch=riscv64', '--arch', '--help'])
    t.match(run(script, argument), { status: 2, stderr: /^usage: .*amd64\|arm64/ }, argument);
  // Any program of this machine has its architecture.
  cpSync('/bin/true', join(directory, 'package/bin/node'), { dereference: true });
  t.match(run(script, `--arch=${OTHER.debian}`, { NODE_DIST: join(directory, 'package') }), {
    status: 1,
    stderr: `is not built for ${OTHER.node}`,
  });
});

void tap.test("koffi's module for another architecture is used only with the locked hash", async (t) => {
  const { directory, run } = registry(t);
  const copy = run(process.execPath, [join(PACKAGING, 'copy-program.js'), 'out', OTHER.node]);
  t.match(copy, { status: 1, stderr: /has the hash sha512-\S+, but package-lock\.json lists sha512-/ });
  t.notOk(existsSync(join(directory, 'out/node_modules/@koromix')));
});

void tap.test(
  'pin-node.sh pins the program of the newest archive, unless its checksum is wrong',
  async (t) => {
    const { directory, run } = registry(t);
    const sha256 = (bytes: string | Buffer): string => createHash('sha256').update(bytes).digest('hex');
    const [pins, latest] = [join(directory, 'node.sha256'), join(directory, 'latest-v26.x')];
    const name = 'node-v26.2.0-linux-x64';
    cpSync(join(PACKAGING, 'pin-node.sh'), join(directory, 'pin-node.sh'));
    cpSync(join(directory, 'package'), join(latest, name), { recursive: true });
    execFileSync('tar', ['-czf', `${name}.tar.gz`, name], { cwd: latest });
    const before = '# A comment.\n26.1.0 x64 old\n26.0.0 x64 kept\n';
    writeFileSync(pins, before);
    const update = (checksum: string): number | null => {
      writeFileSync(join(latest, 'SHASUMS256.txt'), `${checksum}  ${name}.tar.gz\n`);
      return run('./pin-node.sh', [], { NODE_MIRROR: `file://${directory}` }).status;
    };
    t.equal(update(sha256('another archive')), 1);
    t.equal(readFileSync(pins, 'utf8'), before);
    t.equal(update(sha256(readFileSync(join(latest, `${name}.tar.gz`)))), 0);
    t.equal(readFileSync(pins, 'utf8'), before.replace('26.1.0 x64 old', `26.2.0 x64 ${sha256(PROGRAM)}`));
  },
);
