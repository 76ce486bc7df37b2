/** `overlayd plugins install` and `remove`, for hosts on which no installer has put the plugins in place. */
import type { Command } from 'commander';
import { resolve } from 'node:path';
import { socketOption, verb } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { installPlugins, removePlugins } from './installation.ts';
import type { Location, ScriptSettings } from './installation.ts';

export function pluginsCommand(context: CliContext): Command {
  const report = (action: string, files: readonly string[]): void => {
    for (const file of files) context.out(`${action} ${file}\n`);
  };
  const install = withLocation(
    verb('install', 'copy the plugins to the directories that the runtimes search', [
      'overlayd plugins install',
      "overlayd plugins install --root /host   in a container that has the host's files in /host",
    ]),
  )
    .option(
      '--node <PATH>',
      'Node.js for the plugins where curl is missing (default: the one that runs this command)',
    )
    .addOption(socketOption())
    .action((options: Location & Partial<ScriptSettings> & { readonly socket: string }) => {
      // This program's Node.js does not exist below another root.
      const { node = options.root === '/' ? process.execPath : 'node' } = options;
      report('installed', installPlugins(options, { node, socket: resolve(options.socket) }));
    });
  const remove = withLocation(verb('remove', 'delete the plugins', ['overlayd plugins remove'])).action(
    (options: Location) => report('removed', removePlugins(options)),
  );
  return verb(
    'plugins',
    'install or remove the plugins for Podman and CNI; the installers do this themselves',
    ['overlayd plugins install', 'overlayd plugins remove'],
  )
    .addCommand(install)
    .addCommand(remove);
}

function withLocation(command: Command): Command {
  return command
    .option('--root <DIRECTORY>', "directory that contains the host's files", '/')
    .option('--prefix <DIRECTORY>', 'prefix of libexec/netavark and lib/cni', '/usr/local');
}
