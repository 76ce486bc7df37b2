/** `overlayd deploy`: brings a Compose project to the state of its files, on all its hosts. */
import type { Command } from 'commander';
import { collect, socketOption, verb, withOutputOption } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { parseDuration } from '../../platform/cli/duration.ts';
import { withProjectOptions } from '../compose/cli.ts';
import type { DeployFlags } from './deploy.ts';

export function deployCommand(context: CliContext): Command {
  const command = verb('deploy', 'deploy a Compose project to all its hosts, through SSH', [
    'overlayd deploy',
    'overlayd deploy --yes web',
    'overlayd deploy --dry-run -o json',
  ]).argument('[SERVICE...]', 'deploy only these services, with their jobs and missing dependencies');

  return withOutputOption(withProjectOptions(command))
    .option('--profile <NAME>', 'enable a profile of the project; may be repeated', collect)
    .option('-y, --yes', 'do not ask before the changes')
    .option('--dry-run', 'fetch the images and print the plan; exit code 1 if there is a change')
    .option('--pull', 'also pull the images that a host already has')
    .option('--force', 'move, copy or remount a service although its data does not follow')
    .option('--remove-orphans', 'remove the containers of services that the files no longer have')
    .option(
      '--timeout <DURATION>',
      'longest wait for a container to turn healthy or for a job to end (default: no limit)',
      parseDuration,
    )
    .addOption(socketOption())
    .action(async (names: string[], flags: DeployFlags) => {
      // The help lists this command, and should not wait for its modules.
      const { deploy } = await import('./deploy.ts');
      await deploy(context, names, flags);
    });
}
