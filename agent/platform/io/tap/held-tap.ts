/**
 * Reopens a TAP through a descriptor that the service manager kept from an earlier run (descriptor-store.ts),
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
import { openTap, prepareQueue, setTapMtu } from './tap.ts';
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
 * Opens a container's TAP through the descriptor of an earlier run, or else in its current namespace. The
 * descriptor of a persistent TAP is stored for the next run. Throws OverlaydError.
 */
export function openStoredTap(request: StoredTapRequest, store: DescriptorStore): Tap {
  const held = takeTap(store, request.name);
  let adopted: Tap | undefined;
  try {
    if (held !== undefined) adopted = adoptTap(request, held);
  } finally {
    if (adopted === undefined && held !== undefined) {
      store.drop(request.name);
      libc.close(held);
    }
  }
  if (adopted !== undefined && store.isStored(request.name)) return adopted;
  const tap = adopted ?? openTap(request);
  if (!request.persist || store.keep(request.name, [tap.fd])) return tap;
  const note = `${tap.name}: the service manager could not store its descriptor for a restart`;
  return { ...tap, notes: [...tap.notes, note] };
}

/**
 * Takes the descriptor that an earlier run left for a TAP, if there is one.
 *
 * overlayd 0.6.0 and earlier stored one descriptor for each of their packet threads. The kernel divides the
 * flows among all attached queues, so all but one are detached. Closing would not be enough, because the
 * service manager has duplicates until it has handled the request to drop them.
 */
export function takeTap(store: DescriptorStore, name: string): number | undefined {
  const fds = store.take(name);
  if (fds.length <= 1) return fds[0];
  // A run that died in this function has left detached queues in the store.
  const kept = fds.find((fd) => tun.attachedName(fd) !== undefined) ?? fds[0]!;
  for (const fd of fds.filter((each) => each !== kept)) {
    tun.detach(fd);
    libc.close(fd);
  }
  store.drop(name);
  store.keep(name, [kept]);
  return kept;
}

/** Returns undefined if the descriptor belongs to no usable TAP any more. Throws OverlaydError. */
function adoptTap(request: StoredTapRequest, fd: number): Tap | undefined {
  const name = tun.attachedName(fd);
  if (name === undefined) return undefined;
  const notes: string[] = [];
  const offloads = prepareQueue(request, name, fd, notes);
  const { endpoint, mtu: wanted } = request;
  if (endpoint?.mac !== undefined) tun.setMac(fd, name, endpoint.mac);
  if (!request.keepsQueue) drain(fd);
  const link = linkOf(fd, name);
  let mtu = link?.mtu ?? wanted;
  if (mtu !== wanted) {
    try {
      setTapMtu({ name, fd }, wanted);
      notes.push(`${request.name}: MTU changed from ${mtu} to ${wanted}`);
      mtu = wanted;
    } catch (error) {
      const { message } = error as Error;
      notes.push(
        `${request.name}: MTU stays ${mtu} instead of ${wanted} until its container is restarted (${message})`,
      );
    }
  }
  return { name, index: link?.index ?? 0, mtu, fd, ...offloads, existed: true, isOwn: true, notes };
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
