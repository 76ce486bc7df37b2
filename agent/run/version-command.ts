/** `overlayd version`: prints the version of this program. `overlayd status` shows the daemon's. */
import { release } from 'node:os';
import type { Command } from 'commander';
import { STATE_VERSIONS, TUNNEL_VERSIONS } from '../../proto/versions.ts';
import { VERSION } from '../platform/base/version.ts';
import { clientVerb } from '../platform/cli/client-command.ts';
import type { ClientOptions } from '../platform/cli/client-command.ts';
import type { CliContext } from '../platform/cli/context.ts';
import { printJson } from '../platform/cli/output.ts';

interface VersionOptions extends ClientOptions {
  readonly long?: boolean;
}

export function versionCommand(context: CliContext): Command {
  return clientVerb('version', 'show the version of this program', [
    'overlayd version',
    'overlayd version --long            also show the protocol versions, which must be compatible between hosts',
    'overlayd version -o json',
  ])
    .option('--long', 'also show the kernel and protocol versions')
    .action((options: VersionOptions) => {
      const short = { version: VERSION, node: process.version };
      const long = {
        kernel: release(),
        state: `${STATE_VERSIONS.min}-${STATE_VERSIONS.max}`,
        tunnel: `${TUNNEL_VERSIONS.min}-${TUNNEL_VERSIONS.max}`,
      };
      if (options.output === 'json') return printJson(context, options.long ? { ...short, ...long } : short);
      context.out(`overlayd ${VERSION} (node ${process.version})\n`);
      if (options.long !== true) return;
      context.out(`kernel ${long.kernel}\n`);
      context.out(`protocols: state ${long.state}, tunnel ${long.tunnel}\n`);
    });
}
