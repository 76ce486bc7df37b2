/**
 * Reopens a TAP through descriptors that the service manager kept from an earlier run (descriptor-store.ts),
 * wherever its interface is now, without entering a namespace.
 *
 * Frames that queued up while no daemon ran are discarded: they are outdated, and with an empty forwarding
 * table they would be flooded to every host at once. Without the kept descriptor the interface would have had
 * no carrier, and the same frames would have been lost. The exception is a container whose DNS queries are
 * among these frames, because most resolvers repeat a query only once.
 */
import type { DescriptorStore } from './descriptor-store.ts';
import { foreignLink } from '../netlink/foreign-link.ts';
import { interfaceIndex, interfaceMtu } from '../ifreq.ts';
import * as libc from '../libc.ts';
import { isOwnNamespace } from '../netns.ts';
import { closeQueues, openTap, prepareQueues, setTapMtu } from './tap.ts';
import type { Tap, TapRequest } from './tap.ts';
import { ENDPOINT_QUEUE_FRAMES } from './tap-ownership.ts';
import * as tun from './tun.ts';

export interface StoredTapRequest extends TapRequest {
  /** If true, the frames that queued up while no daemon ran stay in the TAP. */
  readonly keepsQueue: boolean;
}

/** Reading the start of a frame removes all of it from the queue. */
const DISCARD_BYTES = 64;
/** The limit of discarded frames, so that a container that keeps sending cannot delay the start. */
const DISCARDS_MAX = 2 * ENDPOINT_QUEUE_FRAMES;

/**
 * Opens a container's TAP through the descriptors of an earlier run, or else in its current namespace. The
 * descriptors of a persistent TAP are stored for the next run. Throws OverlaydError.
 */
export function openStoredTap(request: StoredTapRequest, store: DescriptorStore): Tap {
  const held = store.take(request.name);
  let adopted: Tap | undefined;
  try {
    adopted = adoptTap(request, held);
  } finally {
    if (adopted === undefined && held.length > 0) {
      store.drop(request.name);
      closeQueues(held, false);
    }
  }
  if (adopted !== undefined) return adopted;
  const tap = openTap(request);
  if (!request.persist || store.keep(request.name, tap.fds)) return tap;
  const note = `${tap.name}: the service manager could not store its descriptor for a restart`;
  return { ...tap, notes: [...tap.notes, note] };
}

/**
 * Returns undefined if the descriptors do not belong to a matching TAP, or if the interface is gone. Throws
 * OverlaydError.
 */
function adoptTap(request: StoredTapRequest, fds: readonly number[]): Tap | undefined {
  const name = sharedName(request, fds);
  if (name === undefined) return undefined;
  const first = fds[0] as number;
  const notes: string[] = [];
  const offloads = prepareQueues(request, name, fds, notes);
  const { endpoint, mtu: wanted } = request;
  if (endpoint?.mac !== undefined) tun.setMac(first, name, endpoint.mac);
  if (!request.keepsQueue) for (const fd of fds) drain(fd);
  const link = linkOf(first, name);
  let mtu = link?.mtu ?? wanted;
  if (mtu !== wanted) {
    try {
      setTapMtu({ name, fds }, wanted);
      notes.push(`${request.name}: MTU changed from ${mtu} to ${wanted}`);
      mtu = wanted;
    } catch (error) {
      const { message } = error as Error;
      notes.push(
        `${request.name}: MTU stays ${mtu} instead of ${wanted} until its container is restarted (${message})`,
      );
    }
  }
  return { name, index: link?.index ?? 0, mtu, fds, ...offloads, existed: true, isOwn: true, notes };
}

/** Returns the TAP's name if the descriptors are all the queues of one TAP with the requested mode. */
function sharedName({ queues }: TapRequest, fds: readonly number[]): string | undefined {
  if (fds.length !== queues) return undefined;
  const found = fds.map((fd) => tun.attachedTo(fd));
  const name = found[0]?.name;
  return found.every((each) => each?.name === name && each?.mode === tun.tapMode(queues)) ? name : undefined;
}

function linkOf(fd: number, name: string): { index: number; mtu: number } | undefined {
  const namespace = tun.namespaceOf(fd);
  if (namespace === undefined) return undefined;
  try {
    if (!isOwnNamespace(namespace)) return foreignLink(namespace, name);
    const index = interfaceIndex(name);
    return index === undefined ? undefined : { index, mtu: interfaceMtu(name) };
  } finally {
    libc.close(namespace);
  }
}

function drain(fd: number): void {
  const scrap = new Uint8Array(DISCARD_BYTES);
  for (let frames = 0; frames < DISCARDS_MAX; frames++) {
    if (libc.read(fd, scrap, scrap.length) < 0 && libc.errno() !== libc.EFAULT) return;
  }
}
