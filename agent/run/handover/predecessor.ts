/** The new daemon's connection to the frozen run whose packet thread still forwards (messages.ts). */
import type { Address } from '../../../proto/env.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal } from '../../platform/base/signal.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { MessageSocket } from '../../platform/io/sockets/message-socket.ts';
import type { Received } from '../../platform/io/sockets/message-socket.ts';
import { closeAll } from '../../platform/io/sockets/passed-descriptors.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { waitUntil } from '../../cluster/enrolment/wait.ts';
import { handoverSocket, messageSchema, settingsDigest } from './messages.ts';
import type { Message, PuntMessage } from './messages.ts';

/** A process that sends nothing during this many checks is hung. A stall of this one delays the checks. */
const SILENT_CHECKS_MAX = 20;
const CHECK_MS = 100;
/** The kernel needs some milliseconds to close each TAP of a killed process. */
const EXIT_MS = 10_000;

export class Predecessor {
  /** Resolves when it has released everything, or cannot be made to. */
  readonly ended: Promise<void>;
  readonly punts = new Signal<PuntMessage>();
  /** See protections.ts. */
  readonly protections = new Map<string, string>();
  /** The hosts that it reaches through a relay. */
  readonly relayed: string[] = [];
  /** The addresses from which its peers behind routers send, by name. */
  readonly mappings = new Map<string, Address>();
  readonly #socket: MessageSocket;
  readonly #log: Log;
  readonly #descriptors = new Map<string, readonly number[]>();
  #silentChecks = 0;
  #settings: string | undefined;

  private constructor(socket: MessageSocket, log: Log) {
    this.#socket = socket;
    this.#log = log;
    socket.received.watch((received) => this.#handle(received));
    this.ended = this.#supervise();
  }

  /**
   * Puts the descriptors of a frozen run into the store. Resolves to undefined if there is no such run, or
   * after ending one that this daemon cannot take over from.
   */
  static async find(config: RunConfig, store: DescriptorStore, log: Log): Promise<Predecessor | undefined> {
    const socket = MessageSocket.connect(handoverSocket(config));
    if (socket === undefined) return undefined;
    const predecessor = new Predecessor(socket, log);

    await waitUntil(Infinity, () => predecessor.#settings !== undefined || !socket.isOpen, { ref: true });
    const settings = predecessor.#settings;
    if (settings === settingsDigest(config)) {
      for (const [name, fds] of predecessor.#descriptors) store.inherit(name, fds);
      log.info({}, 'the previous run forwards until this one is ready');
      return predecessor;
    }

    const why = settings === undefined ? 'has not handed over' : 'has other settings';
    log.info({}, `traffic pauses during this start, because the previous run ${why}`);
    await predecessor.stop();
    for (const fds of predecessor.#descriptors.values()) closeAll(fds);
    return undefined;
  }

  /** Asks it to end, and resolves like `ended`. */
  stop(): Promise<void> {
    this.#socket.trySend({ type: 'stop' } satisfies Message);
    return this.ended;
  }

  /** Waits for the end of the connection, and kills a process that falls silent before that. */
  async #supervise(): Promise<void> {
    const socket = this.#socket;
    const isHung = (): boolean => this.#silentChecks > SILENT_CHECKS_MAX;
    const checks = setInterval(() => {
      this.#silentChecks++;
      if (isHung()) socket.close();
    }, CHECK_MS);
    await socket.closed;
    clearInterval(checks);
    if (!isHung()) return;

    // The process of another pod is out of reach. If it ever continues, it finds the connection closed.
    const isKilled = socket.pid !== 0 && signal(socket.pid, 'SIGKILL');
    this.#log.warn({}, `the previous run does not respond, and ${isKilled ? 'was' : 'cannot be'} killed`);
    if (isKilled) await waitUntil(EXIT_MS, () => !signal(socket.pid, 0), { ref: true });
  }

  #handle({ message: received, fds }: Received): void {
    const message = messageSchema.safeParse(received).data;
    this.#silentChecks = 0;
    if (message?.type === 'descriptors') this.#descriptors.set(message.name, fds);
    else closeAll(fds);

    if (message?.type === 'protection') this.protections.set(message.subject, message.digest);
    else if (message?.type === 'relayed') this.relayed.push(message.host);
    else if (message?.type === 'mapping')
      this.mappings.set(message.host, { ip: message.ip, port: message.port });
    else if (message?.type === 'offer') this.#settings = message.settings;
    else if (message?.type === 'punt') this.punts.emit(message);
  }
}

/** Returns false if the process does not exist. */
function signal(pid: number, name: 'SIGKILL' | 0): boolean {
  try {
    return process.kill(pid, name);
  } catch {
    return false;
  }
}
