/** `overlayd config`: shows the daemon's configuration, or checks a file before the daemon reads it. */
import type { Command } from 'commander';
import { sorted } from '../platform/base/findings/finding.ts';
import { clientVerb, verb, withClient, withOutputOption } from '../platform/cli/client-command.ts';
import type { ClientOptions } from '../platform/cli/client-command.ts';
import { EXIT } from '../platform/cli/context.ts';
import type { CliContext } from '../platform/cli/context.ts';
import { printJson, printRows, printable } from '../platform/cli/output.ts';
import type { Column } from '../platform/cli/output.ts';
import { DEFAULT_CONFIG } from '../platform/config/defaults.ts';
import type { Setting } from '../platform/config/run-config.ts';
import { configApi } from './config-api.ts';

const COLUMNS: readonly Column<Setting>[] = [
  { title: 'KEY', value: ({ key }) => key },
  {
    title: 'VALUE',
    value: ({ value }) => printable(typeof value === 'string' ? value : JSON.stringify(value)),
  },
  { title: 'FROM', value: ({ from }) => printable(from) },
];

export function configCommand(context: CliContext): Command {
  const config = verb('config', 'show the configuration in use, or check a file', [
    'overlayd config show',
    'overlayd config check',
  ]);
  config.addCommand(showCommand(context), { isDefault: true });
  config.addCommand(checkCommand(context));
  return config;
}

function showCommand(context: CliContext): Command {
  return clientVerb('show', "show the daemon's configuration, and where each value came from", [
    'overlayd config show',
    'overlayd config show -o json',
  ]).action(async (options: ClientOptions) => {
    const settings = await withClient(options.socket, (client) => client.ask(configApi.show));
    printRows(context, options, settings, COLUMNS);
  });
}

type CheckOptions = Pick<ClientOptions, 'output'> & { readonly otherHost?: true };

function checkCommand(context: CliContext): Command {
  const check = verb('check', 'check a configuration file, and the keyring and identities that it names', [
    'overlayd config check',
    'overlayd config check --other-host host-b.yaml',
  ]);
  return withOutputOption(check)
    .argument('[FILE]', `YAML file (default: $OVERLAYD_CONFIG, or ${DEFAULT_CONFIG})`)
    .option(
      '--other-host',
      'the file is for another host: do not look for its addresses and files on this one',
    )
    .action(async (named: string | undefined, { otherHost, output }: CheckOptions) => {
      const { checkConfigFile, checkConfigOfOtherHost } = await import('../inspect/doctor/config-checks.ts');
      const file = named || context.environment['OVERLAYD_CONFIG'] || DEFAULT_CONFIG;
      const findings = sorted(await (otherHost ? checkConfigOfOtherHost(file) : checkConfigFile(file)));
      const isGood = findings.every(({ severity }) => severity !== 'error');
      if (!isGood) context.exitCode = EXIT.usage;
      if (output === 'json') return printJson(context, findings);
      for (const { what, cure } of findings)
        context.err(`${printable(what)}\n${cure === undefined ? '' : `  ${printable(cure)}\n`}`);
      if (isGood) context.out(`${printable(file)}: good\n`);
    });
}
