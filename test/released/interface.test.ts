/** Each flag, setting, route, field, metric and drop reason of the previous release still exists. */
import type { Command } from 'commander';
import tap from 'tap';
import { openApiDocument } from '../../agent/platform/api/openapi.ts';
import { DROP_REASONS } from '../../agent/platform/base/findings/drop-reasons.ts';
import { EXIT } from '../../agent/platform/cli/context.ts';
import { parseConfigFile } from '../../agent/platform/config/files/file.ts';
import { BUILD_INFO } from '../../agent/platform/metrics/registry.ts';
import { buildProgram } from '../../agent/program.ts';
import { METRICS } from '../../agent/reference/metrics.ts';
import { ROUTE_SPECS } from '../../agent/run/routes.ts';
import { PREVIOUS, REMOVED, sample } from './samples.ts';

const PROSE = new Set(['summary', 'description']);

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

function lacking(
  released: readonly string[],
  current: readonly string[],
  removed: readonly string[] = [],
): string[] {
  if (released.length < 20) throw new Error(`only ${released.length} items were read from the sample`);
  const outdated = removed.filter((item) => !released.includes(item));
  if (outdated.length > 0) throw new Error(`take ${outdated.join(', ')} out of REMOVED`);

  const offered = new Set([...current, ...removed]);
  return [...new Set(released)].filter((item) => !offered.has(item));
}

void tap.test('the commands and flags', async (t) => {
  const flags = sample(PREVIOUS, 'cli-flags.txt')
    .split(/^== /m)
    .flatMap((section) => {
      const [command = '', ...lines] = section.trim().split('\n');
      return lines.map((flag) => `${command.trim()} ${flag}`);
    });
  t.strictSame(lacking(flags, flagsOf(program), REMOVED.flags), []);
});

void tap.test('the configuration keys', async (t) => {
  const uncommented = sample(PREVIOUS, 'overlayd.yaml').replaceAll(/^#(?! [^ ])/gm, '');
  const keys = [...uncommented.matchAll(/^([a-z-]+):/gm)].map(([, key = '']) => key);
  const remaining = uncommented.replaceAll(new RegExp(`^(${REMOVED.settings.join('|')}):.*`, 'gm'), '');
  const accepted = Object.keys(parseConfigFile(remaining, 'overlayd.yaml').values);
  t.strictSame(lacking(keys, accepted, REMOVED.settings), []);
});

void tap.test('the routes and fields', async (t) => {
  const released = statements(JSON.parse(sample(PREVIOUS, 'openapi.json')));
  t.strictSame(lacking(released, statements(openApiDocument(ROUTE_SPECS)), REMOVED.fields), []);
});

void tap.test('the metrics and labels', async (t) => {
  const text = sample(PREVIOUS, 'metrics-h1.txt');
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

void tap.test('the drop reasons', async (t) => {
  const lines = sample(PREVIOUS, 'metrics-h1.txt').matchAll(/^overlayd_drops_total\{reason="(.*?)"/gm);
  const reasons = [...lines].map(([, reason = '']) => reason);
  t.strictSame(lacking(reasons, Object.keys(DROP_REASONS), REMOVED.dropReasons), []);
});
