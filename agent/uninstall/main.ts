/**
 * The steps of uninstalling that packaging/host.sh cannot do in a shell. It is not a command of the command
 * line.
 *
 *   release [--force] [--service-stopped]   while the service still runs: refuse if overlayd is in use,
 *                                           remove its Docker networks, and leave the cluster
 *   clear                                   after the service has stopped: remove interfaces and firewall
 *                                           rules
 *
 * Neither step needs a running daemon or a valid configuration, because a broken installation must be
 * removable too.
 */
import { existsSync } from 'node:fs';
import { basename } from 'node:path';
import { ApiClient } from '../platform/api/client.ts';
import { OverlaydError } from '../platform/base/errors.ts';
import { listed } from '../platform/base/findings/limits.ts';
import { reasonOf } from '../platform/base/reason.ts';
import { EXIT } from '../platform/cli/context.ts';
import { printable } from '../platform/cli/output.ts';
import {
  DEFAULT_CONFIG,
  DEFAULT_DOCKER_PLUGIN,
  DEFAULT_DOCKER_SOCKET,
  DEFAULT_SOCKET,
  DEFAULT_STATE_DIR,
} from '../platform/config/defaults.ts';
import { DockerApi } from '../runtimes/engine-api/api.ts';
import { mirrorApi } from '../runtimes/docker/mirror/api.ts';
import { valueIn } from '../inspect/doctor/config-checks.ts';
import { gossipApi } from '../cluster/gossip/api.ts';
import { lockDirectory } from '../platform/store/directory-lock.ts';
import { readAttachmentRecords } from '../runtimes/attachments/records.ts';
import {
  dependentNetworks,
  NAMES_SHOWN,
  hasDockerRecords,
  removeNetwork,
  usageOf,
} from './docker-networks.ts';
import type { DependentNetwork } from './docker-networks.ts';
import { clearKernel, ownTaps, tapUsage } from './kernel.ts';
import { prepareState } from './stored-state.ts';

const [step, ...flags] = process.argv.slice(2);
const isForced = flags.includes('--force');
const stateDir = valueIn(DEFAULT_CONFIG, 'state-dir') ?? DEFAULT_STATE_DIR;

function print(line: string): void {
  process.stderr.write(`${printable(line)}\n`);
}

function socketPath(key: 'socket' | 'docker-socket' | 'docker-plugin', fallback: string): string {
  const configured = valueIn(DEFAULT_CONFIG, key);
  return configured === undefined || configured === 'none' ? fallback : configured;
}

function isStateLocked(): boolean {
  if (!existsSync(stateDir)) return false;
  const unlock = lockDirectory(stateDir);
  unlock?.();
  return unlock === undefined;
}

/**
 * Describes the containers of Podman, CNI and `overlayd attach`. A stopped daemon still has the records of
 * namespaces that were deleted since.
 */
function attachmentUsage(): string[] {
  try {
    const attached = readAttachmentRecords(stateDir).filter(({ netns }) => existsSync(netns));
    return [...new Set(attached.map(({ network }) => network))].map((network) => {
      const names = attached.flatMap((each) => (each.network === network ? each.name : []));
      return `The network "${network}" has attached containers: ${listed(names, NAMES_SHOWN)}`;
    });
  } catch (error) {
    return [`The attached containers cannot be listed: ${reasonOf(error)}`];
  }
}

/** Returns the Docker networks that need overlayd, and one line for each reason not to uninstall. */
async function examine(docker: DockerApi): Promise<{ networks: DependentNetwork[]; reasons: string[] }> {
  const driver = basename(socketPath('docker-plugin', DEFAULT_DOCKER_PLUGIN), '.sock');
  const taps = ownTaps();
  const tapNames = taps.map(({ name }) => name);
  const stateProblem = prepareState(stateDir, print);
  const reasons = stateProblem === undefined ? [] : [stateProblem];
  if (flags.includes('--service-stopped') && isStateLocked())
    reasons.push('overlayd is running, but not as the service. Stop it first.');
  const networks = await dependentNetworks(docker, driver, tapNames).catch((error: unknown) => {
    if (stateProblem === undefined && hasDockerRecords(stateDir))
      reasons.push(`Docker has networks of overlayd, which cannot be listed: ${reasonOf(error)}`);
    return [];
  });
  const otherTaps = taps.filter(({ name }) => !networks.some(({ tap }) => tap === name));
  reasons.push(...networks.flatMap((each) => usageOf(each) ?? []));
  if (stateProblem === undefined) reasons.push(...attachmentUsage());
  reasons.push(...otherTaps.flatMap((each) => tapUsage(each) ?? []));
  return { networks, reasons };
}

async function release(docker: DockerApi): Promise<number> {
  const { networks, reasons } = await examine(docker);
  if (reasons.length > 0)
    print(`overlayd is in use on this host${isForced ? ', and is removed anyway' : ''}:`);
  for (const reason of reasons) print(`  ${reason}`);
  if (reasons.length > 0 && !isForced) return EXIT.failed;

  const daemon = new ApiClient(socketPath('socket', DEFAULT_SOCKET));
  // The daemon would create its networks again. If it is down, overlayd-standby.socket lets Docker remove
  // them.
  await daemon.ask(mirrorApi.cleanUp).catch(() => undefined);
  for (const network of networks) {
    try {
      await removeNetwork(docker, network);
      print(`Removed the Docker network "${network.name}".`);
    } catch (error) {
      print(`Cannot remove the Docker network "${network.name}": ${reasonOf(error)}`);
      if (!isForced) return EXIT.failed;
    }
  }
  // Otherwise the other hosts could list this one as down permanently.
  await daemon.ask(gossipApi.leave).catch(() => undefined);
  return EXIT.good;
}

try {
  if (step === 'release') {
    const docker = new DockerApi(socketPath('docker-socket', DEFAULT_DOCKER_SOCKET));
    process.exitCode = await release(docker).finally(() => docker.close());
  } else if (step === 'clear') {
    const stateProblem = prepareState(stateDir, print);
    if (stateProblem !== undefined) print(`IP forwarding stays as it is. ${stateProblem}`);
    for (const problem of await clearKernel(stateProblem === undefined ? stateDir : undefined))
      print(problem);
  } else {
    print('usage: main.js release [--force] [--service-stopped] | clear');
    process.exitCode = EXIT.usage;
  }
} catch (error) {
  if (!(error instanceof OverlaydError)) throw error;
  print(error.message);
  process.exitCode = EXIT.failed;
}
