/**
 * Finds the cluster that a project's files mean, and reaches its hosts.
 *
 * A name proves nothing, because a laptop may run a daemon of its own, and two clusters may both have a host
 * "a". So each host must report the expected name, and belong to the cluster of the first one.
 */
import { identityApi } from '../../../cluster/identity/api.ts';
import { ApiClient } from '../../../platform/api/client.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { didYouMean } from '../../../platform/config/nearest.ts';
import { statusApi } from '../../../inspect/status/api.ts';
import type { Status } from '../../../inspect/status/schemas.ts';
import { askCluster } from '../../compose/cluster.ts';
import type { Cluster } from '../../compose/cluster.ts';
import { knownHost } from '../../compose/known-hosts.ts';
import { SSH_KEY } from '../../compose/project.ts';
import { isDestination } from './destinations.ts';
import type { HostLink } from './interface.ts';
import type { OpenLink } from './link.ts';
import type { Logins } from './logins.ts';
import { destinationAdvice, isWorthPrompt } from './ssh-errors.ts';

export interface ClusterAccess {
  /** The cluster as `entry` sees it. */
  readonly cluster: Cluster;
  /** This machine if it belongs to the cluster, or else the first host to answer. It may lack Docker. */
  readonly entry: HostLink;
  /**
   * Returns the same link for each call. A quiet attempt never prompts, and gives up within seconds. A later
   * loud one tries again. Throws OverlaydError, also if the host's Docker does not answer.
   */
  reach(host: string, options?: { readonly isQuiet?: boolean }): Promise<HostLink>;
}

export interface AccessRequest {
  readonly logins: Logins;
  /** The hosts on which the files put a service. */
  readonly placed: readonly string[];
  readonly destinations: ReadonlyMap<string, string>;
  /** The socket of this machine's daemon, if it has one. */
  readonly socket: string;
}

const isSameName = (first: string, second: string): boolean => first.toLowerCase() === second.toLowerCase();

/** Throws OverlaydError. */
export async function findCluster(request: AccessRequest): Promise<ClusterAccess> {
  const { logins, placed, destinations, socket } = request;
  const own = await new ApiClient(socket).ask(statusApi.status).catch((error: OverlaydError) => error);
  const ownName = own instanceof OverlaydError ? undefined : own.node;
  const named = [...new Set([...placed, ...destinations.keys()])];
  const isOwn = (host: string): boolean =>
    ownName !== undefined && isSameName(host, ownName) && writtenFor(host, destinations) === undefined;
  if (named.length === 0 && own instanceof OverlaydError) throw noHostError(own);

  for (const name of placed.filter((each) => !isOwn(each))) logIn(request, name, true).catch(() => undefined);
  const local = ownName === undefined ? undefined : await logins.local(ownName, socket);
  const others = named.filter((name) => !isOwn(name));
  const ownCluster = local && (await askCluster(local.daemon));
  const ownNames = ownCluster?.hosts.map(({ name }) => name) ?? [];
  const isLocalMeant =
    others.length === 0 || (named.some(isOwn) && firstUnknown(named, ownNames) === undefined);
  const entry =
    local !== undefined && isLocalMeant ? local : await chooseEntry(request, others, local, ownNames);

  const cluster = entry === local ? ownCluster! : await askCluster(entry.daemon);
  const known = cluster.hosts.map(({ name }) => name);
  for (const name of destinations.keys()) knownHost(name, SSH_KEY, known);

  const reach: ClusterAccess['reach'] = async (host, { isQuiet = false } = {}) => {
    const link =
      entry.isLocal && host === ownName && isOwn(host) ? entry : await logIn(request, host, isQuiet);
    if (link.name !== host || !(await isMember(link.status, entry))) throw strangerError(request, host, link);
    await link.docker.version();
    return link;
  };
  return { cluster, entry, reach };
}

function firstUnknown(named: readonly string[], known: readonly string[]): string | undefined {
  return named.find((name) => !known.some((each) => isSameName(each, name)));
}

/** This machine counts only if it is in the cluster of the named hosts. `known` are the hosts of its own. */
async function chooseEntry(
  request: AccessRequest,
  named: readonly string[],
  local: OpenLink | undefined,
  known: readonly string[],
): Promise<OpenLink> {
  try {
    const first = await firstToAnswer(request, named);
    return local !== undefined && (await isMember(local.status, first)) ? local : first;
  } catch (error) {
    if (local === undefined || !(error instanceof OverlaydError)) throw error;
    const unknown = firstUnknown(named, known);
    // Hosts that are down do not hide the rest of the cluster, but a destination may lead to another cluster.
    if (unknown === undefined && request.destinations.size === 0) return local;
    if (unknown === undefined) throw error;
    const hint = `The cluster of this machine has no host "${unknown}"${didYouMean(unknown, known)}.`;
    throw error.reworded({ hint: `${printable(hint)} ${error.hint ?? ''}` });
  }
}

/** Prompts only if no host answers without a prompt. Throws the error of the first host. */
async function firstToAnswer(request: AccessRequest, named: readonly string[]): Promise<OpenLink> {
  const open = async (name: string, isQuiet: boolean): Promise<OpenLink> => {
    const link = await logIn(request, name, isQuiet);
    if (!isSameName(link.name, name)) throw strangerError(request, name, link);
    return link;
  };
  const attempts = named.map((name) => open(name, true).catch((error: Error) => error));
  // The order of the files decides, so that a wrong destination is blamed on the same host each time.
  for (const attempt of attempts) {
    const outcome = await attempt;
    if (!(outcome instanceof Error)) return outcome;
  }

  const errors = await Promise.all(attempts);
  for (const [index, name] of named.entries()) {
    if (!isWorthPrompt(errors[index])) continue;
    const outcome = await open(name, false).catch((error: Error) => error);
    if (!(outcome instanceof Error)) return outcome;
    errors[index] = outcome;
  }
  throw errors[0];
}

function writtenFor(host: string, destinations: AccessRequest['destinations']): string | undefined {
  return destinations.get(host) ?? destinations.entries().find(([name]) => isSameName(name, host))?.[1];
}

async function logIn(
  { logins, destinations }: AccessRequest,
  host: string,
  isQuiet: boolean,
): Promise<OpenLink> {
  const destination = writtenFor(host, destinations) ?? host;
  // Another host chooses its own name, which must not select a user or an option.
  if (destination !== host || (isDestination(host) && !/[@/]/.test(host)))
    return logins.remote(host, destination, isQuiet);
  throw new OverlaydError(
    'OVL_SSH_UNKNOWN_NAME',
    printable(`the name of host "${host}" is no SSH destination`),
    {
      hint: printable(`Correct the name, or give its address with ${destinationAdvice(host)}.`),
    },
  );
}

/** Only a closed cluster has an ID. In any other, the members know each other's keys. */
async function isMember({ cluster, identity }: Status, other: OpenLink): Promise<boolean> {
  if (cluster.id !== undefined || other.status.cluster.id !== undefined)
    return cluster.id === other.status.cluster.id;
  if (identity === other.status.identity) return true;
  return (await other.daemon.ask(identityApi.list)).some(({ fingerprint }) => fingerprint === identity);
}

function strangerError({ destinations }: AccessRequest, host: string, { name }: OpenLink): OverlaydError {
  const destination = writtenFor(host, destinations) ?? host;
  const found =
    name === host ? `a host "${name}" of another cluster than the other hosts` : `the host "${name}"`;
  const message = `the SSH destination "${destination}" of host ${host} leads to ${found}`;
  return new OverlaydError('OVL_DEPLOY_WRONG_HOST', printable(message), {
    hint: printable(`Give the right address with ${destinationAdvice(host)}, or in ~/.ssh/config.`),
  });
}

function noHostError({ message, exitCode }: OverlaydError): OverlaydError {
  return new OverlaydError('OVL_DEPLOY_NO_CLUSTER', `the project names no host, and ${message}`, {
    hint: `Add "x-hosts: [HOST]" to the top of the Compose file, or run this command on a host of the cluster.`,
    exitCode,
  });
}
