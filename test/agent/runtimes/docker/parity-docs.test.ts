/** The manual lists exactly the differences from a bridge network that the table of scenarios shows. */
import { readFileSync } from 'node:fs';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';
import { DIFFERENCES } from '../../../docker/parity/differences.ts';
import { CHANGES, onPodman } from '../../../docker/parity/podman.ts';
import { TABLE } from '../../../docker/parity/table.ts';

const rows = Object.values(TABLE).flatMap((scenarios) => scenarios.flatMap((scenario) => scenario.rows));

/** The first cell of each row and each item of a list in the section, sorted. */
function listedIn(document: string): string[] {
  const page = readFileSync(new URL(document, PROGRAM_ROOT), 'utf8');
  const section = page.split(/^## /m).find((text) => text.startsWith('Differences from a bridge network'));
  const lines = (section ?? '').replaceAll('\n  ', ' ').split('\n');
  const tableRows = lines.filter((line) => line.startsWith('|')).slice(2);
  const items = lines.filter((line) => line.startsWith('- ')).map((line) => line.slice(2));
  return [...tableRows.map((row) => row.split('|')[1]!.trim()), ...items].sort();
}

const ofDocker = new Set<string>(Object.values(DIFFERENCES).map(({ what }) => what));

void tap.test('docs/reference/docker.md lists each difference', async (t) => {
  t.strictSame(listedIn('docs/reference/docker.md'), [...ofDocker].sort());
});

void tap.test("docs/reference/podman.md lists the further differences that Podman's rows show", async (t) => {
  const scenarios = Object.values(TABLE).flat();
  const shown = scenarios.flatMap((each) =>
    onPodman(each).rows.flatMap(({ differs }) => differs?.by.what ?? []),
  );
  t.strictSame(listedIn('docs/reference/podman.md'), [...new Set(shown).difference(ofDocker)].sort());
  const keys = scenarios.flatMap((each) => each.rows.map(({ name }) => `${each.name}/${name}`));
  t.strictSame(
    Object.keys(CHANGES).filter((key) => !keys.includes(key)),
    [],
    'each change belongs to a row',
  );
});

void tap.test('each difference has a row whose results differ', async (t) => {
  for (const [key, difference] of Object.entries(DIFFERENCES))
    t.ok(
      rows.some(({ differs }) => differs?.by === difference),
      key,
    );
  for (const { name, expected, differs } of rows) {
    if (differs === undefined) continue;
    t.ok(Object.values<unknown>(DIFFERENCES).includes(differs.by), `${name}: the difference is listed`);
    t.strictNotSame([differs.overlayd, differs.twoHosts ?? differs.overlayd], [expected, expected], name);
  }
});
