/** Every command, flag, configuration key, route, field and metric of a release still exists. */
import type { Command } from 'commander';
import tap from 'tap';
import { openApiDocument } from '../../agent/platform/api/openapi.ts';
import { EXIT } from '../../agent/platform/cli/context.ts';
import { parseConfigFile } from '../../agent/platform/config/files/file.ts';
import { REMOVED_SETTINGS } from '../../agent/platform/config/removed.ts';
import { BUILD_INFO } from '../../agent/platform/metrics/registry.ts';
import { buildProgram } from '../../agent/program.ts';
import { METRICS } from '../../agent/reference/metrics.ts';
import { ROUTE_SPECS } from '../../agent/run/routes.ts';
import { RELEASES, sample } from './samples.ts';

const PROSE = new Set(['summary', 'description']);
/**
 * The sample of b89a200 was read from its help. It lists the help command's pages, and these words of
 * examples.
 */
const NO_FLAG =
  /^overlayd (help .*|--join|(docker-command|networks attach) -c|identities( ls)? --identities|keyring --generate|networks reclaim --range-lease)$/;

const ignore = (): void => undefined;
const program = await buildProgram({
  out: ignore,
  err: ignore,
  environment: {},
  colour: false,
  exitCode: EXIT.good,
});

function flagsOf(command: Command, parents = ''): string[] {
  const name = `${parents}${command.name()}`;
  const options = [...command.options, ...command.createHelp().visibleOptions(command)];
  return [
    ...options.flatMap(({ long, short }) => [`${name} ${long}`, `${name} ${short}`]),
    ...command.commands.flatMap((child) => flagsOf(child, `${name} `)),
  ];
}

/**
 * One line for each statement of an OpenAPI document, such as a field's type. The order of lists does not
 * matter.
 */
function statements(node: unknown, path = ''): string[] {
  if (typeof node !== 'object' || node === null) return [`${path} = ${String(node)}`];
  if (Array.isArray(node)) return node.flatMap((item) => statements(item, `${path}[]`));
  return Object.entries(node).flatMap(([key, value]) =>
    PROSE.has(key) && typeof value === 'string' ? [] : statements(value, `${path} ${key}`),
  );
}

function lacking(released: readonly string[], current: readonly string[]): string[] {
  if (released.length < 20) throw new Error(`only ${released.length} items were read from the sample`);
  const offered = new Set(current);
  return [...new Set(released)].filter((item) => !offered.has(item));
}

for (const release of RELEASES) {
  void tap.test(`the commands and flags of ${release}`, async (t) => {
    const flags = sample(release, 'cli-flags.txt')
      .split(/^== /m)
      .flatMap((section) => {
        const [command = '', ...lines] = section.trim().split('\n');
        return lines.map((flag) => `${command.trim()} ${flag}`);
      })
      .filter((flag) => !NO_FLAG.test(flag));
    t.strictSame(lacking(flags, flagsOf(program)), []);
  });

  void tap.test(`the configuration keys of ${release}`, async (t) => {
    const uncommented = sample(release, 'overlayd.yaml')
      .replaceAll(/^#(?! [^ ])/gm, '')
      .replaceAll(/^([a-z-]+):.*/gm, (line, key: string) => (REMOVED_SETTINGS.has(key) ? '' : line));
    const keys = [...uncommented.matchAll(/^([a-z-]+):/gm)].map(([, key = '']) => key);
    t.strictSame(lacking(keys, Object.keys(parseConfigFile(uncommented, 'overlayd.yaml').values)), []);
  });

  void tap.test(`the routes and fields of ${release}`, async (t) => {
    const released = statements(JSON.parse(sample(release, 'openapi.json')));
    t.strictSame(lacking(released, statements(openApiDocument(ROUTE_SPECS))), []);
  });

  void tap.test(`the metrics and labels of ${release}`, async (t) => {
    const text = sample(release, 'metrics-h1.txt');
    const types = [...text.matchAll(/^# TYPE overlayd_(.*)$/gm)].map(([, type = '']) => type);
    const labels = [...text.matchAll(/^overlayd_(\w+)\{(.*)\}/gm)].flatMap(([, name, pairs = '']) =>
      [...pairs.matchAll(/(\w+)="/g)].map(([, label]) => `${name} by ${label}`),
    );
    const current = [BUILD_INFO, ...METRICS].flatMap(({ name, type, labels: its }) => [
      `${name} ${type}`,
      ...its.map((label) => `${name} by ${label}`),
    ]);
    t.strictSame(lacking([...types, ...labels], current), []);
  });
}
