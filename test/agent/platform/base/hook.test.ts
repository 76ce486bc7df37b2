import { readFileSync, readdirSync } from 'node:fs';
import t from 'tap';
import { Hook } from '../../../../agent/platform/base/hook.ts';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';

const read = (path: string) => readFileSync(new URL(path, PROGRAM_ROOT), 'utf8');

void t.test('a hook is set once', async (test) => {
  const hook = new Hook();
  test.equal(hook.value, undefined);
  test.throws(() => hook.required, /before it was set/);

  const first = {};
  hook.set(first);
  test.throws(() => hook.set({}), /twice/);
  test.equal(hook.required, first);
});

void t.test('docs/internals/daemon.md lists exactly the hooks of the source', async (test) => {
  const files = readdirSync(new URL('agent', PROGRAM_ROOT), { recursive: true, encoding: 'utf8' });
  const declared = files
    .filter((file) => file.endsWith('.ts'))
    .flatMap((file) => {
      const hooks = read(`agent/${file}`).matchAll(/(\w+) = new Hook\b/g);
      return Array.from(hooks, ([, name]) => `\`${name}\` in \`agent/${file}\``);
    });

  const listed = read('docs/internals/daemon.md').match(/(?<=^\| )`\w+` in `agent\/\S+`/gm)!;
  test.strictSame(listed.sort(), declared.sort());
});
