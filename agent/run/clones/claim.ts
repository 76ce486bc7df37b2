/**
 * `overlayd claim-state`: the operator declares that this machine replaces the one that wrote the state
 * directory. The daemon cannot tell that from a clone whose original is switched off, so without this command
 * a moved host loses its identity as soon as its name changes.
 */
import { cpSync, existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import {
  absenceOf,
  advertiseOption,
  stateDirOption,
  withStoppedState,
} from '../../cluster/enrolment/cli/daemon-access.ts';
import type { EntryOptions } from '../../cluster/enrolment/cli/daemon-access.ts';
import { CLUSTER_RING_FILE } from '../../cluster/keyring/cluster-ring-file.ts';
import { ApiClient } from '../../platform/api/client.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { clientVerb } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printable } from '../../platform/cli/output.ts';
import { resolveGivenAdvertise } from '../../platform/config/advertise.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import { AddressFile } from '../../platform/store/address-file.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { copiedMembership } from '../../platform/store/copied-states.ts';
import { stateDirectoryError, syncDirectory } from '../../platform/store/disk.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { UnderlayFile } from '../../platform/store/underlay-file.ts';
import { HOST_FILES, SHARED_FILES } from './copied-state.ts';
import { ORIGIN_FILE, isSameMachine, machineOf, readOrigin } from './origin-file.ts';

export function claimStateCommand(context: CliContext): Command {
  return clientVerb('claim-state', 'let this machine replace the one that wrote the state directory', [
    'overlayd claim-state',
    'overlayd claim-state --advertise-addr 203.0.113.2    on a machine with another address',
  ])
    .addOption(advertiseOption())
    .addOption(stateDirOption())
    .action(async (options: ClientOptions & EntryOptions) => {
      const given = options.advertiseAddr;
      const advertised = given === undefined ? undefined : await resolveGivenAdvertise(given, thisMachine);
      const absence = await absenceOf(new ApiClient(options.socket));
      const claim = (stateDir: string): void => {
        const original = claimState(stateDir, advertised?.advertiseOption);
        const { option } = new AddressFile(stateDir).peek();
        if (options.output === 'json') return printJson(context, { original, advertiseAddr: option });
        context.out(
          `This machine replaces ${printable(original)}, also under another name. Now start overlayd.\n`,
        );
        if (given === undefined && option !== undefined)
          context.err(
            `warning: this host still announces ${option}. To change that, add --advertise-addr.\n`,
          );
      };
      if (absence === undefined || !(await withStoppedState(context, options, absence, claim)))
        throw new OverlaydError('OVL_BUSY', 'the state cannot be claimed while overlayd is running', {
          hint: 'Run "systemctl stop overlayd" first.',
        });
    });
}

/** Call while no daemon uses the directory. Returns the name of the replaced host. Throws OverlaydError. */
export function claimState(stateDir: string, option?: string): string {
  const copy = hasOwnCluster(stateDir) ? undefined : copiedMembership(stateDir);
  const source = copy?.path ?? stateDir;
  const origin = readOrigin(source);
  if (origin === undefined || !existsSync(join(source, 'identity')))
    throw new OverlaydError('OVL_STATE_UNSURE', `${source} contains no state that names its machine`, {
      hint: 'Restore the whole state directory first. If it has an identity but no machine.json, start overlayd once with the former node name.',
    });
  try {
    if (copy !== undefined) putBack(copy.path, stateDir);
    new StateFile(stateDir, ORIGIN_FILE).write({ ...origin, machine: machineOf(stateDir), isClaimed: true });
    if (option !== undefined) {
      new AddressFile(stateDir).write({ option });
      new UnderlayFile(stateDir).remove();
    }
    if (copy === undefined) return origin.node;
    // An interrupted call can be repeated until the membership is back.
    new ClusterFile(stateDir).write(new ClusterFile(copy.path).read()!);
    rmSync(copy.path, { recursive: true });
    return origin.node;
  } catch (cause) {
    throw cause instanceof OverlaydError ? cause : stateDirectoryError(`state in ${stateDir}`, cause);
  }
}

/** A cluster that began on this machine and has no other host may come from a copied `init: true`. */
function hasOwnCluster(stateDir: string): boolean {
  const membership = new ClusterFile(stateDir).read()?.membership;
  if (membership === undefined) return false;
  if (membership.admissions.length > 1 || membership.checkpoint !== undefined) return true;
  const origin = readOrigin(stateDir);
  return (
    origin === undefined || origin.isClaimed === true || !isSameMachine(origin.machine, machineOf(stateDir))
  );
}

/** The copy may have an earlier format. Its epoch makes the next start migrate it. */
function putBack(aside: string, stateDir: string): void {
  // The members send the gossip keys again.
  new ClusterFile(stateDir).write({});
  rmSync(join(stateDir, CLUSTER_RING_FILE.name), { force: true });
  for (const name of [...SHARED_FILES, ...HOST_FILES]) {
    const [from, to] = [join(aside, name), join(stateDir, name)];
    rmSync(to, { recursive: true, force: true });
    if (existsSync(from)) cpSync(from, to, { recursive: true });
  }
  syncDirectory(stateDir);
}
