/** `overlayd policy`, with its commands `ls` and `suggest`. */
import type { Command } from 'commander';
import { clientVerb, verb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { parseDuration } from '../../../platform/cli/duration.ts';
import { ifEmpty } from '../../../platform/cli/no-match.ts';
import { printJson, printNotes, printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { queryOf } from '../../listings/cli/listing.ts';
import { effectiveRules } from '../advice.ts';
import { flowsApi } from '../api.ts';
import type { ContainerPolicy, PolicyListing } from '../schemas.ts';
import { durationText, modeNotes } from './notes.ts';
import { applyCommand, removeCommand, showCommand } from './stored.ts';

interface SuggestFlags extends ClientOptions {
  readonly since?: number;
  readonly out?: boolean;
  readonly all?: boolean;
}

export function policyCommand(context: CliContext): Command {
  return verb(
    'policy',
    'list and change the policy rules of containers, and derive rules from their traffic',
    [
      'overlayd policy ls blue',
      'overlayd networks update blue --policy audit       log the traffic, and block nothing',
      'overlayd policy suggest blue | overlayd policy apply blue -',
    ],
  )
    .addCommand(listCommand(context), { isDefault: true })
    .addCommand(suggestCommand(context))
    .addCommand(applyCommand(context))
    .addCommand(showCommand(context))
    .addCommand(removeCommand(context));
}

function listCommand(context: CliContext): Command {
  return clientVerb('ls', 'list the containers of all hosts with their policy names, rules and state', [
    'overlayd policy ls',
    'overlayd policy ls blue -o json',
  ])
    .argument('[NETWORK]', 'only on this network')
    .action(async (network: string | undefined, options: ClientOptions) => {
      const { rows, networks, missing } = await withClient(options.socket, (client) =>
        client.ask(flowsApi.policies, { query: queryOf({ network }) }),
      );
      printRows(context, options, rows, columns(networks));

      const problems = rows.flatMap(problemsOf);
      printNotes(context, ifEmpty(rows, 'containers', { network, missing }));
      printNotes(context, [...modeNotes(networks), ...problems, ...missing.map(({ message }) => message)]);
    });
}

function columns(networks: PolicyListing['networks']): Column<ContainerPolicy>[] {
  const modes = new Map(networks.map(({ name, mode }) => [name, mode]));

  return [
    { title: 'CONTAINER', value: ({ name }) => printable(name) },
    { title: 'HOST', value: ({ host }) => printable(host) },
    { title: 'NETWORK', value: ({ network }) => printable(network) },
    { title: 'MODE', wide: true, value: ({ network }) => modes.get(network) },
    { title: 'ADDRESSES', wide: true, value: ({ addresses }) => printable(addresses.join(', ')) },
    { title: 'STATE', value: ({ state }) => printable(state) },
    { title: 'NAMES', spare: true, value: ({ names }) => printable(names.join(', ')) },
    { title: 'ALLOW', value: (row) => rulesText(row, effectiveRules(row, 'in', modes.get(row.network))) },
    { title: 'ALLOW-OUT', value: (row) => rulesText(row, row.allowOut) },
  ];
}

/** Each rule is followed by the number of containers that it matches, and by its entry if it is stored. */
function rulesText({ state }: ContainerPolicy, rules: ContainerPolicy['allow']): string | undefined {
  if ((state === 'pending' || state === 'invalid') && !rules?.length) return undefined;
  if (rules === undefined) return '(everything)';

  const texts = rules.map(({ text, matches, stored }) =>
    [
      text,
      ...(matches === undefined ? [] : [`(${matches})`]),
      ...(stored === undefined ? [] : [`[stored: ${stored}]`]),
    ].join(' '),
  );
  return printable(texts.join(', ') || '(nothing)');
}

function problemsOf({ name, host, state, problem, allow = [], allowOut = [] }: ContainerPolicy): string[] {
  return [
    ...(problem === undefined ? [] : [`the rules of ${name} on ${host} are ${state}: ${problem}`]),
    ...[...allow, ...allowOut].flatMap((rule) =>
      rule.problem === undefined
        ? []
        : `the rule "${rule.text}" of ${name} on ${host} matches nothing: ${rule.problem}`,
    ),
  ];
}

function suggestCommand(context: CliContext): Command {
  return clientVerb(
    'suggest',
    'print the rules that would allow the logged flows, for "policy apply" or as a Compose override file; changes nothing',
    ['overlayd policy suggest blue > rules.yaml', 'overlayd policy suggest blue --since 24h --out'],
  )
    .argument('<NETWORK>', 'the network')
    .option(
      '--since <DURATION>',
      'use only flows that were last seen within this time (default: the whole log)',
      parseDuration,
    )
    .option('--out', 'also suggest overlayd.allow-out, which denies all other egress')
    .option('--all', 'also suggest the rules that an earlier "policy apply" has removed or left out')
    .action(async (network: string, { since, out, all, ...options }: SuggestFlags) => {
      const query = queryOf({
        network,
        since: durationText(since),
        out: out?.toString(),
        all: all?.toString(),
      });
      const suggestion = await withClient(options.socket, (client) =>
        client.ask(flowsApi.suggestion, { query }),
      );

      const { overrideFile, suggestionNotes } = await import('./override-file.ts');
      const notes = modeNotes([{ ...suggestion, name: suggestion.network }]);
      if (options.output === 'json') printJson(context, suggestion);
      else context.out(overrideFile(suggestion), 'verbatim');
      printNotes(context, [...notes, ...suggestionNotes(suggestion)]);
    });
}
