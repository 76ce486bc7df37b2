/** The settings of a project's networks are the same with every version of Compose. */
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { findFiles } from '../../../agent/clients/compose/files.ts';
import { ComposeProgram } from '../../../agent/clients/compose/program.ts';
import { readProject } from '../../../agent/clients/compose/sources/placed-project.ts';
import { COMPOSE_2, NEWEST_COMPOSE, composeProblem } from '../support/commands/compose-shell.ts';
import { rootTest } from '../support/guard.ts';

const FILES = {
  'first.yaml': `include: [part.yaml]
services: { web: { image: a, networks: [plain, disabled, enabled, reset, replaced, included] } }
networks:
  plain:
  disabled: { enable_ipv6: '\${IPV6:-false}', ipam: { options: { kept: '\${VALUE:-one}', dropped: two } } }
  enabled: { enable_ipv6: false }
  reset: { enable_ipv6: false, ipam: { options: { dropped: two } } }
  replaced: { enable_ipv6: false, ipam: { options: { dropped: two } } }
`,
  'part.yaml': 'networks: { included: { enable_ipv6: false } }',
  'second.yaml': `networks:
  disabled: { ipam: { options: { dropped: !reset null } } }
  enabled: { enable_ipv6: true }
  reset: { enable_ipv6: !reset null, ipam: !reset null }
  replaced: !override { internal: true }
`,
};

for (const [version, program] of Object.entries({ 'Compose 2': COMPOSE_2, 'newest Compose': NEWEST_COMPOSE }))
  rootTest(`${version}: enable_ipv6 and ipam.options`, composeProblem([program]), async (t) => {
    const directory = t.testdir();
    for (const [name, text] of Object.entries(FILES)) writeFileSync(join(directory, name), text);
    symlinkSync(program, join(directory, 'docker-compose'));

    const compose = await ComposeProgram.find({ PATH: directory, HOME: directory });
    const files = await findFiles(compose, [join(directory, 'first.yaml'), join(directory, 'second.yaml')]);
    const { outline } = await readProject(compose, files, 'shop');
    const settings = Array.from(outline.networks, ([key, { enable_ipv6, ipam }]) => [
      key,
      [enable_ipv6, ...ipam.options],
    ]);
    t.strictSame(Object.fromEntries(settings), {
      plain: [undefined],
      disabled: [false, ['kept', 'one']],
      enabled: [true],
      reset: [undefined],
      replaced: [undefined],
      included: [false],
    });
  });
