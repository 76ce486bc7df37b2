/** `overlayd networks update`: changes options of a network on all hosts while its containers run. */
import { Option } from 'commander';
import type { Command } from 'commander';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { clientVerb, collect, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable } from '../../../platform/cli/output.ts';
import { networksApi } from '../commands/api.ts';
import { parseOption } from '../given-options.ts';
import {
  DEFAULT_WORD,
  NETWORK_OPTIONS,
  UPDATABLE_KEYS,
  isSet,
  optionOf,
  optionText,
  updateChoices,
} from '../options.ts';
import type { NetworkUpdate, OptionKey } from '../options.ts';
import type { NetworkDetail } from '../schemas.ts';
import { outboundNote } from './networks-change.ts';
import { optsOf, withOptionFlags } from './option-flags.ts';
import type { Opt, OptionFlags } from './option-flags.ts';

const OPTION_CHOICES = UPDATABLE_KEYS.map((key) => optionText(key, updateChoices(key).join('|')));
const CHOICES = `${OPTION_CHOICES.join(', ')} or encrypted`;
const ENCRYPTION_NOTE =
  'If a Compose file, script or manifest sets encrypted=false for this network, remove that option.\n';
/** Scripts parse the result, so the other options appear only where they are used. */
const ALWAYS_SHOWN: readonly OptionKey[] = ['mesh', 'routed', 'guard', 'policy'];

interface UpdateFlags extends OptionFlags {
  readonly encrypted?: true;
  readonly confirm?: true;
}

export function updateCommand(context: CliContext): Command {
  const update = clientVerb(
    'update',
    'change options of networks on all hosts; their containers keep running',
    [
      'overlayd networks update blue --opt mesh',
      'overlayd networks update blue --opt routed=false --opt guard=strict',
      'overlayd networks update blue --policy audit',
      'overlayd networks update front back --encrypted',
      'overlayd networks update mail --opt egress-via=internet@server',
      "overlayd networks update ci --allow-out 'dns:*.example.org:443'",
    ],
  )
    .argument('<NETWORK...>', 'names or IDs of networks; routed ones must be encrypted together')
    .addOption(new Option('--opt <KEY=VALUE>', `${CHOICES}; repeatable`).argParser(collect));

  return withOptionFlags(update)
    .option('--encrypted', 'encrypt traffic between hosts from now on; this cannot be undone')
    .option('--confirm', 'accept that the network lacks a protection of a removed one, such as encryption')
    .action(async (names: string[], _: unknown, command: Command) => {
      const options: ClientOptions & UpdateFlags = command.optsWithGlobals();
      const body = updateOf(options);
      const isSingle = names.length === 1;
      const networks = await withClient(options.socket, async (client) =>
        isSingle
          ? [await client.ask(networksApi.update, { parameters: { name: names[0]! }, body })]
          : client.ask(networksApi.updateSeveral, { body: { networks: names, update: body } }),
      );

      for (const network of networks) {
        const name = printable(network.name);
        const subject = isSingle ? '' : `${name}: `;
        for (const warning of network.warnings ?? [])
          context.err(`warning: ${subject}${printable(warning)}\n`);
        if (options.output === 'json') continue;

        context.out(`network ${name}: ${shownValues(network, body).join(', ')}\n`);
        if (body.allowOut ?? body.policy) context.err(outboundNote(network));
      }

      if (options.output === 'json') printJson(context, isSingle ? networks[0] : networks);
      else if (body.encrypted && networks.some(({ changed }) => changed)) context.err(ENCRYPTION_NOTE);
    });
}

function shownValues(network: NetworkDetail, update: NetworkUpdate): string[] {
  const used = UPDATABLE_KEYS.filter((key) => key in update || isSet(key, optionOf(network, key)));
  const shown = new Set([...ALWAYS_SHOWN, ...used]);
  const values = Array.from(
    shown,
    (key) => `${NETWORK_OPTIONS[key].name}=${optionOf(network, key) ?? DEFAULT_WORD}`,
  );

  if (update.encrypted) values.push(`encrypted=${network.unconfirmed?.length ? 'unconfirmed' : 'true'}`);
  return values;
}

export function updateOf({ encrypted, confirm, allowOut, ...flags }: UpdateFlags): NetworkUpdate {
  const updates = optsOf(flags).map(readOption);
  if (encrypted === true) updates.push({ encrypted });
  if (allowOut !== undefined) updates.push({ allowOut });
  if (confirm === true) updates.push({ confirm });

  if (updates.length > 0) return Object.assign({}, ...updates);
  throw new OverlaydError('OVL_USAGE', 'no option to change was specified', {
    hint: 'Use --opt KEY=VALUE, --policy MODE, --allow-out RULES or --encrypted.',
    exitCode: 2,
  });
}

function readOption([name, value]: Opt): NetworkUpdate {
  const word = value.toLowerCase();
  if (name === 'encrypted' && ['', 'true'].includes(word)) return { encrypted: true };

  const key = UPDATABLE_KEYS.find((each) => NETWORK_OPTIONS[each].name === name);
  if (key !== undefined) {
    const choices = updateChoices(key);
    const hasOnlyWord = NETWORK_OPTIONS[key].default === undefined;

    // Only an update has the word for the default, so the common parser would refuse it.
    if ((hasOnlyWord || word === DEFAULT_WORD) && choices.includes(word)) return { [key]: word };
    if (!hasOnlyWord) return { [key]: parseOption(key, value) };
  }

  const text = value === '' ? name : `${name}=${value}`;
  throw new OverlaydError('OVL_USAGE', `--opt ${printable(text)} cannot be set on an existing network`, {
    hint: `Use ${CHOICES}. To change anything else, remove the network and create it again.`,
    exitCode: 2,
  });
}
