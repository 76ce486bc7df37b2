/** The old side of a handover (messages.ts): a stopped daemon whose packet thread still forwards. */
import { toHex } from '../../../proto/bytes.ts';
import { STALL_MS } from '../../datapath/dataplane/checks.ts';
import type { Punt } from '../../datapath/dataplane/dataplane.ts';
import { Signal } from '../../platform/base/signal.ts';
import { F_DUPFD_CLOEXEC, fcntl } from '../../platform/io/libc.ts';
import { MessageSocket } from '../../platform/io/sockets/message-socket.ts';
import { closeAll } from '../../platform/io/sockets/passed-descriptors.ts';
import { systemError } from '../../platform/io/system-error.ts';
import type { OverlayLayer } from '../layers/overlay.ts';
import type { Handover } from '../report-schema.ts';
import { handoverSocket, messageSchema, settingsDigest } from './messages.ts';
import type { Message, PuntMessage } from './messages.ts';
import { allProtections } from './protections.ts';

/** The longest time for which frozen tables stay in use. The flow cache has the same lease. */
export const LEASE_SECONDS = 30;
const HEARTBEAT_MS = 250;

export class FrozenRun implements Handover {
  readonly leaseSeconds = LEASE_SECONDS;
  readonly #layers: OverlayLayer;
  /** Duplicates of the descriptors that closed features have left for the next run. */
  readonly #kept = new Map<string, readonly number[]>();
  /** Signals why the forwarding must end. */
  readonly #ending = new Signal<string>();
  #facts: readonly Message[] = [];
  #successor: MessageSocket | undefined;
  #stopListening: (() => void) | undefined;

  constructor(layers: OverlayLayer) {
    this.#layers = layers;
  }

  /** Stops the daemon except for its packet thread. If it throws, that has stopped too. */
  async freeze(): Promise<void> {
    const { features, descriptors, config } = this.#layers;
    const handOver = (name: string, fds: readonly number[]): void => {
      this.#kept.set(name, fds.map(duplicate));
    };
    try {
      // The tables are at least as new as these facts, because they follow changes during the stop.
      this.#facts = factsOf(this.#layers);
      for (const [name, fds] of descriptors.unkeptSockets()) handOver(name, fds);
      await features.close({ removeTaps: false, handOver });
      this.#stopListening = MessageSocket.listen(
        handoverSocket(config),
        (socket) => void this.#serve(socket),
      );
    } catch (error) {
      await this.#close();
      throw error;
    }
  }

  /** Forwards until the next daemon takes over, the lease ends, or `cancelled` resolves. */
  async forward(cancelled?: Promise<unknown>): Promise<void> {
    const { dataplane, log } = this.#layers;
    const end = (why: string): void => this.#ending.emit(why);
    // A second remains for closing.
    const lease = setTimeout(end, (LEASE_SECONDS - 1) * 1_000, 'no daemon has taken over in time');
    void cancelled?.then(() => end('the handover was cancelled'));
    dataplane.events.watch(({ type }) => {
      if (type === 'failed') end('a packet thread has died');
    });

    log.info({}, 'forwarding until the next daemon takes over');
    const why = await new Promise<string>((resolve) => this.#ending.watch(resolve));

    clearTimeout(lease);
    await this.#close();
    log.info({}, `the previous run has ended, because ${why}`);
  }

  async #serve(socket: MessageSocket): Promise<void> {
    if (this.#successor !== undefined) return socket.close();
    this.#successor = socket;
    void socket.closed.then(() => this.#ending.emit('the next daemon has ended'));
    socket.received.watch(({ message, fds }) => {
      closeAll(fds);
      if (messageSchema.safeParse(message).data?.type === 'stop')
        this.#ending.emit('the next daemon has asked for that');
    });

    const { dataplane } = this.#layers;
    let isSent = true;
    for (const [name, fds] of [...dataplane.descriptors(), ...this.#kept])
      isSent &&= await socket.send({ type: 'descriptors', name } satisfies Message, fds);
    for (const fact of this.#facts) isSent &&= await socket.send(fact);
    if (!isSent) return this.#ending.emit('it could not pass its descriptors');

    dataplane.frozenPunts.watch((punt) => socket.trySend(this.#messageOf(punt)));
    const heartbeats = setInterval(() => {
      if (dataplane.heartbeatAgeMs() < STALL_MS) socket.trySend({ type: 'heartbeat' } satisfies Message);
    }, HEARTBEAT_MS);
    await socket.closed;
    clearInterval(heartbeats);
  }

  #messageOf({ ip, port, bytes, length, relay }: Punt): PuntMessage {
    const row = relay === undefined ? undefined : this.#layers.forwarding.reconciler.view.peerRow(relay);
    return {
      type: 'punt',
      ip,
      port,
      hex: toHex(bytes),
      length,
      relay: row && { ip: row.addr, port: row.port },
    };
  }

  /** The connections close last, because the next daemon then expects the port and the TAPs to be free. */
  async #close(): Promise<void> {
    // Without the offer among the facts, a daemon that connects now uses none of the descriptors.
    this.#facts = [];
    await this.#layers.dataplane.stop(false);
    for (const fds of this.#kept.values()) closeAll(fds);
    this.#stopListening?.();
    this.#successor?.close();
  }
}

function factsOf(layers: OverlayLayer): Message[] {
  const { swim, links, running } = layers;
  const { view } = layers.forwarding.reconciler;
  const facts: Message[] = [];

  for (const [subject, digest] of allProtections(layers)) facts.push({ type: 'protection', subject, digest });

  for (const { name } of swim.members()) {
    const peer = view.vtep(name)?.peer;
    const mapping = peer === undefined ? undefined : view.peerRow(peer)?.mapping;
    if (links.relays.relayOf(name) !== undefined) facts.push({ type: 'relayed', host: name });
    else if (mapping !== undefined) facts.push({ type: 'mapping', host: name, ...mapping });
  }

  return [...facts, { type: 'offer', settings: settingsDigest(running.now) }];
}

function duplicate(fd: number): number {
  const copy = fcntl(fd, F_DUPFD_CLOEXEC, 0);
  if (copy < 0) throw systemError('OVL_SOCKET', 'cannot keep a socket for the next run');
  return copy;
}
