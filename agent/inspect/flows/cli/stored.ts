/** `overlayd policy apply`, `show` and `rm`: the rules that are stored with a network. */
import { createReadStream } from 'node:fs';
import type { Command } from 'commander';
import { POLICY_LABELS } from '../../../../proto/policy/rules.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable, renderTable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { decodeText } from '../../../platform/config/text.ts';
import { rulesApi } from '../api.ts';
import type { ListChange, RulesChange } from '../schemas.ts';
import { endText, portText, printNotes } from './notes.ts';

interface ChangeFlags extends ClientOptions {
  readonly dryRun?: boolean;
}

const FILE_MAX_BYTES = 1 << 20;
const FLOWS_SHOWN = 30;
const DRY_RUN = 'show what would change, and which logged flows would be denied; change nothing';

export function applyCommand(context: CliContext): Command {
  return clientVerb(
    'apply',
    'replace the rules that are stored with a network, on all hosts; its containers keep running',
    [
      'overlayd policy suggest blue | overlayd policy apply blue -',
      'overlayd policy apply blue rules.yaml --dry-run',
    ],
  )
    .argument('<NETWORK>', 'the network')
    .argument('<FILE>', 'a file as "policy suggest" and "policy show" print it, or "-" for stdin')
    .option('--dry-run', DRY_RUN)
    .action(async (name: string, path: string, options: ChangeFlags) => {
      const { parseRuleFile } = await import('./rule-file.ts');
      const source = path === '-' ? 'stdin' : path;
      const body = { ...parseRuleFile(await readText(path, source), source), dryRun: options.dryRun };
      const change = await withClient(options.socket, (client) =>
        client.ask(rulesApi.apply, { parameters: { name }, body }),
      );
      printChange(context, options, change);
    });
}

export function showCommand(context: CliContext): Command {
  return clientVerb('show', 'print the rules that are stored with a network, as a file for "policy apply"', [
    'overlayd policy show blue > rules.yaml',
  ])
    .argument('<NETWORK>', 'the network')
    .action(async (name: string, options: ClientOptions) => {
      const set = await withClient(options.socket, (client) =>
        client.ask(rulesApi.show, { parameters: { name } }),
      );
      if (options.output === 'json') printJson(context, set);
      else context.out((await import('./override-file.ts')).storedFile(set));
    });
}

export function removeCommand(context: CliContext): Command {
  return clientVerb('rm', 'remove the rules that are stored with a network; labels and the mode stay', [
    'overlayd policy rm blue --dry-run',
  ])
    .argument('<NETWORK>', 'the network')
    .option('--dry-run', DRY_RUN)
    .action(async (name: string, options: ChangeFlags) => {
      const query = options.dryRun === true ? { dryRun: 'true' } : {};
      const change = await withClient(options.socket, (client) =>
        client.ask(rulesApi.remove, { parameters: { name }, query }),
      );
      printChange(context, options, change);
    });
}

/** Counts while it reads, because a pipe has no size, and a device never ends. */
async function readText(path: string, source: string): Promise<string> {
  const refusal = (message: string, hint: string): OverlaydError =>
    new OverlaydError('OVL_RULES_INVALID', printable(message), { hint, exitCode: 2 });
  if (path === '-' && process.stdin.isTTY)
    throw refusal('stdin is a terminal', 'Name a file, or pipe the rules into this command.');
  const chunks: Buffer[] = [];
  let size = 0;
  try {
    for await (const chunk of (path === '-'
      ? process.stdin
      : createReadStream(path)) as AsyncIterable<Buffer>) {
      chunks.push(chunk);
      size += chunk.length;
      if (size > FILE_MAX_BYTES) break;
    }
  } catch (error) {
    throw refusal(`cannot read ${source}: ${reasonOf(error)}`, 'Name a file of rules, or "-" for stdin.');
  }
  if (size <= FILE_MAX_BYTES) return decodeText(Buffer.concat(chunks));
  throw refusal(`${source} is larger than the limit of 1 MiB`, 'Name a file that has only the rules.');
}

function printChange(context: CliContext, options: ClientOptions, change: RulesChange): void {
  const { network, mode, dryRun, changes, denied, warnings, missing } = change;
  if (options.output === 'json') printJson(context, change);
  else {
    const lists = `${changes.length} ${changes.length === 1 ? 'list' : 'lists'}`;
    const result =
      changes.length === 0 ? 'no rule changes' : `${lists} ${dryRun ? 'would change' : 'changed'}`;
    for (const each of changes) context.out(`${printable(changeText(each))}\n`);
    context.out(`network ${printable(network)}: ${result}${dryRun ? ' (dry run)' : ''}\n`);
    const under = mode === 'labels' || mode === 'deny' ? '' : ' under the mode deny';
    if (denied.length === 0) context.out(`These rules deny no logged flow${under}.\n`);
    else {
      context.out(
        `These rules deny ${denied.length} logged ${denied.length === 1 ? 'flow' : 'flows'}${under}:\n`,
      );
      context.out(renderTable(denied.slice(0, FLOWS_SHOWN), COLUMNS, options, context.width));
      if (denied.length > FLOWS_SHOWN)
        context.out(`and ${denied.length - FLOWS_SHOWN} more; -o json lists all\n`);
    }
  }
  printNotes(context, [...warnings, ...missing.map(({ message }) => message)]);
}

function changeText({ name, list, action, added, removed }: ListChange): string {
  const items = [...added.map((item) => `+${item}`), ...removed.map((item) => `-${item}`)];
  const note = { add: items.length === 0 ? ['(nothing)'] : [], change: [], remove: ['(list removed)'] }[
    action
  ];
  return [`${name}:`, POLICY_LABELS[list], ...items, ...note].join(' ');
}

const COLUMNS: Column<RulesChange['denied'][number]>[] = [
  { title: 'FROM', value: ({ flow }) => printable(endText(flow.from)) },
  { title: 'TO', value: ({ flow }) => printable(endText(flow.to)) },
  { title: 'PORT', value: ({ flow }) => printable(portText(flow)) },
  { title: 'COUNT', align: 'right', value: ({ flow }) => flow.count },
  { title: 'DENIED BY', value: ({ direction }) => (direction === 'in' ? 'allow' : 'allow-out') },
  { title: 'UNTIL NOW', value: ({ isAllowedNow }) => (isAllowedNow ? 'allowed' : 'no rule') },
];
