/** `overlayd doctor`: lists problems and how to fix them. Exit code 1 if there are any. */
import type { Command } from 'commander';
import { Option } from 'commander';
import { foldWorstFirst } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import { EXIT } from '../../platform/cli/context.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { colourer, printJson, printRows, printable } from '../../platform/cli/output.ts';
import type { Column } from '../../platform/cli/output.ts';
import { wrapped } from '../../platform/cli/wrap.ts';
import { DEFAULT_DOCKER_SOCKET } from '../../platform/config/defaults.ts';
import type { Group, GroupedFinding } from './all-hosts.ts';

const EFFECTS_SHOWN = 4;
/** The doctor checks hosts, and cannot see a mistake such as a wrong port or a forgotten network. */
const NEXT_STEP = 'If a connection fails, trace it with "overlayd explain FROM TO --port PORT".';
const INDENT = ' '.repeat('[error] '.length);

interface DoctorOptions extends ClientOptions {
  readonly all?: true;
  readonly config?: string;
  readonly dockerSocket?: string;
}

export function doctorCommand(context: CliContext): Command {
  return clientVerb('doctor', 'find problems and how to fix them; works without a running daemon', [
    'overlayd doctor',
    'overlayd doctor --all',
    'overlayd doctor -o json | jq ".[] | select(.severity == \\"error\\")"',
    'overlayd doctor --config /etc/overlayd/overlayd.yaml',
  ])
    .option('--all', 'also ask all other hosts for their findings, and group the equal ones')
    .addOption(
      new Option(
        '--config <FILE>',
        'configuration file to check (default without a daemon: the file that the systemd unit uses)',
      ).env('OVERLAYD_CONFIG'),
    )
    .option(
      '--docker-socket <PATH>',
      `Docker's API socket, or "none" (default: the configured socket, DOCKER_HOST, or ${DEFAULT_DOCKER_SOCKET})`,
    )
    .action(async (options: DoctorOptions) => {
      const { examine } = await import('./examine.ts');
      const { degraded } = await import('../../platform/base/findings/finding.ts');
      const own = await withClient(options.socket, (client) =>
        examine({
          client,
          environment: context.environment,
          configFile: options.config,
          dockerSocket: options.dockerSocket,
          defaultDockerSocket: dockerHost(context.environment['DOCKER_HOST']),
        }),
      );
      const { grouped, isIncomplete, withOtherHosts } = await import('./all-hosts.ts');
      const all = options.all && (await withClient(options.socket, (client) => withOtherHosts(client, own)));
      const findings = all ?? own;
      if (options.output === 'json') printJson(context, findings);
      else print(context, options, all ? grouped(all) : foldWorstFirst(own), isIncomplete(findings));
      if (degraded(findings)) context.exitCode = EXIT.failed;
    });
}

function dockerHost(url: string | undefined): string {
  return url?.startsWith('unix://') === true ? url.slice('unix://'.length) : DEFAULT_DOCKER_SOCKET;
}

/** Most severe first, each cause with its effects. The fix is on a separate line, for copying. */
function print(
  context: CliContext,
  options: DoctorOptions,
  groups: readonly Group[],
  hasGaps: boolean,
): void {
  if (options.output === 'wide') {
    const rows = groups.flatMap(({ cause, effects }) => [
      cause,
      ...effects.map((effect) => ({
        ...effect,
        cure: `This is an effect of "${printable(cause.check)}" above.`,
      })),
    ]);
    printRows(context, options, rows, columns(context, options));
  } else {
    const colour = severityColour(context);
    for (const { cause, effects } of groups) {
      const head = `${colour(cause.severity)} ${printable(cause.check)}: ${printable(cause.what)}\n`;
      context.out(wrapped(head, context.width, INDENT.length));
      const hosts = cause.hosts ? `On ${listedHosts(cause.hosts)}` : [];
      for (const line of [hosts, cause.cure ?? [], effectLines(effects, options)].flat())
        context.out(`${INDENT}${printable(line)}\n`);
    }
  }
  const count = (severity: Finding['severity']): number =>
    groups.filter(({ cause }) => cause.severity === severity).length;
  const [errors, warnings] = [count('error'), count('warn')];
  context.err(
    errors + warnings === 0
      ? `overlayd: ${hasGaps ? 'not everything could be checked; see the notes' : 'no problems found'}\n${NEXT_STEP}\n`
      : `overlayd: ${counted(errors, 'error')}, ${counted(warnings, 'warning')}\n`,
  );
}

function effectLines(effects: readonly GroupedFinding[], { all }: DoctorOptions): string[] {
  if (effects.length === 0) return [];
  const lines = effects
    .slice(0, EFFECTS_SHOWN)
    .map(({ check, what, hosts }) => `- ${check}${hosts ? ` on ${listedHosts(hosts, 3)}` : ''}: ${what}`);
  const rest = effects.length - lines.length;
  return [
    'Effects:',
    ...lines,
    ...(rest > 0 ? [`- ${rest} more; "overlayd doctor${all ? ' --all' : ''} -o wide" lists all`] : []),
  ];
}

function counted(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? '' : 's'}`;
}

function severityColour(context: CliContext): (severity: Finding['severity']) => string {
  const colour = colourer(context);
  const COLOURS = { error: 'red', warn: 'yellow', info: 'dim' } as const;
  return (severity) => colour(COLOURS[severity], `[${severity}]`.padEnd(7));
}

function columns(context: CliContext, { all }: DoctorOptions): Column<GroupedFinding>[] {
  const hosts: Column<GroupedFinding> = {
    title: 'HOSTS',
    value: (row) => printable(row.hosts?.join(',') ?? ''),
  };
  const colour = severityColour(context);
  return [
    { title: 'SEVERITY', value: ({ severity }) => colour(severity).trim() },
    { title: 'CHECK', value: ({ check }) => printable(check) },
    { title: 'WHAT', value: ({ what }) => printable(what) },
    { title: 'CURE', value: ({ cure }) => cure && printable(cure) },
    ...(all ? [hosts] : []),
  ];
}
