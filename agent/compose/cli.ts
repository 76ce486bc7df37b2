/** `overlayd compose`: writes the override file with which Compose starts only this host's services. */
import type { Command } from 'commander';
import { OverlaydError } from '../platform/base/errors.ts';
import { clientVerb, collect } from '../platform/cli/client-command.ts';
import type { CliContext } from '../platform/cli/context.ts';

export function composeCommand(_context: CliContext): Command {
  return clientVerb('compose', "make Compose start only this host's services of a project", [
    'overlayd compose',
    'overlayd compose --network blue',
    'overlayd compose -f compose.yaml -f hosts.yaml',
  ])
    .option(
      '-f, --file <FILE>',
      'Compose file; may be repeated (default: the files that Compose finds)',
      collect,
    )
    .option('-p, --project-name <NAME>', 'name of the project (default: the name that Compose chooses)')
    .option(
      '--network <NAME>',
      "overlayd network for the project's default network (default: the project's name)",
    )
    .action(() => {
      throw new OverlaydError('OVL_USAGE', 'this build cannot write an override file yet');
    });
}
