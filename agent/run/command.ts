/** `overlayd run`: starts the daemon. Its flags are generated from the option table. */
import { Option } from 'commander';
import type { Command } from 'commander';
import { DEFAULT_CONFIG } from '../platform/config/defaults.ts';
import type { FlagValues } from '../platform/config/environment.ts';
import { OPTIONS } from '../platform/config/options.ts';
import { REMOVED_SETTINGS } from '../platform/config/removed.ts';
import { verb } from '../platform/cli/client-command.ts';
import type { CliContext } from '../platform/cli/context.ts';
import { unencryptedOption, withEncryption } from '../platform/cli/unencrypted.ts';

const SPEC_HELP = `
SPEC = name=NAME,vni=N[,subnet=CIDR]...[,gateway=IP]...[,host-gateway=BOOL]
       [,ip-range=CIDR][,tap=IFNAME][,mtu=N][,encrypted[=false]]
       subnet and gateway may each appear twice: once for IPv4, once for IPv6
Flags override environment variables (OVERLAYD_ADVERTISE_ADDR, …; separate list items with spaces), which override the file.
On SIGTERM or SIGINT, overlayd stops and keeps the interfaces of containers; a second signal stops it immediately. It leaves the cluster only if this host has no containers and no mesh ports. SIGHUP reloads the configuration.`;

export function runCommand(context: CliContext): Command {
  const run = verb('run', 'run the daemon in the foreground', [
    'overlayd run',
    'overlayd run --join TOKEN',
    'overlayd run --open --join 192.0.2.1',
    'overlayd run --network name=web,vni=100,subnet=10.50.0.0/16',
    'overlayd run --config ./overlayd.yaml',
  ]).addOption(
    new Option(
      '--config <FILE>',
      `YAML file; its keys are the names of the flags (default: ${DEFAULT_CONFIG}, if it exists)`,
    ),
  );
  const keyOfAttribute = new Map<string, string>();
  for (const { flag, key, kind, value, description, default: fallback } of OPTIONS) {
    const isImplied = fallback === undefined || fallback === 'false';
    const text = isImplied ? description : `${description} (default: ${fallback})`;
    const option = new Option(kind === 'switch' ? `--${flag}` : `--${flag} <${value}>`, text);
    if (kind === 'list') {
      option.argParser<string[]>((item, items: string[] | undefined) => [...(items ?? []), item]);
    }
    keyOfAttribute.set(option.attributeName(), key);
    run.addOption(option);
  }
  run.addOption(unencryptedOption('with init or kubernetes: the same as "encrypted: false"'));
  // The configuration refuses these flags with their steps, where Commander would only call them unknown.
  for (const key of REMOVED_SETTINGS.keys()) {
    const option = new Option(`--${key} [VALUE]`).hideHelp();
    keyOfAttribute.set(option.attributeName(), key);
    run.addOption(option);
  }
  return run.addHelpText('after', SPEC_HELP).action(async ({ config, ...values }: RunOptions) => {
    const flags: FlagValues = Object.fromEntries(
      Object.entries(withEncryption<FlagValues>(values)).map(([attribute, value]) => [
        keyOfAttribute.get(attribute) ?? attribute,
        value,
      ]),
    );
    // The daemon is imported on demand, because client commands need neither FFI nor the data path.
    const { serve } = await import('./serve.ts');
    context.exitCode = await serve({ flags, environment: context.environment, configFile: config }, context);
  });
}

type RunOptions = { readonly config?: string } & FlagValues;
