/**
 * Reads the handshake messages and path probes that the core passes to the main thread (layout:
 * core-wasm/rings/punt.ts).
 */
import { isProbePayload } from '../../../../proto/fast-path/frames.ts';
import { isProbe } from '../../../../proto/pmtu/messages.ts';
import { isRelayMessage } from '../../../../proto/relay/messages.ts';
import { constant } from '../shared/core.ts';
import type { Core } from '../shared/core.ts';
import { readSockaddr } from '../../../platform/io/sockaddr.ts';
import type { DataplaneEvent, Punt } from '../dataplane.ts';

/** The last four bytes of a record contain the datagram's length and its relay. */
const END_BYTES = 4;
const RECORD = { length: 0, nameLength: 2, name: 4, message: 32 } as const;

export class PuntRing {
  readonly #core: Core;
  readonly #words: Int32Array;
  readonly #base: number;
  readonly #slots: number;
  readonly #size: number;
  readonly #head: number;
  readonly #tail: number;
  #inTurn = 0;

  constructor(core: Core) {
    this.#core = core;
    this.#words = new Int32Array(core.memory.buffer);
    this.#base = constant(core.constants, 'PUNT_RING');
    this.#slots = constant(core.constants, 'PUNT_SLOTS');
    this.#size = constant(core.constants, 'PUNT_SIZE');
    this.#head = constant(core.constants, 'PUNT_HEAD') >>> 2;
    this.#tail = constant(core.constants, 'PUNT_TAIL') >>> 2;
  }

  /**
   * Handles the waiting messages, but only about one ring of them in each turn of the event loop. A flood
   * refills the ring as fast as it is read, and must not keep this host from answering gossip.
   */
  handle(onPunt: (punt: Punt) => void): void {
    const punts = this.#inTurn < this.#slots ? this.drain() : [];
    if (punts.length > 0 && this.#inTurn === 0)
      setImmediate(() => {
        this.#inTurn = 0;
        this.handle(onPunt);
      });
    this.#inTurn += punts.length;
    for (const punt of punts) onPunt(punt);
  }

  /** Takes the waiting messages, oldest first, and stops after a full ring. */
  drain(): Punt[] {
    const punts: Punt[] = [];
    let tail = this.#load(this.#tail);
    // The core signals only when the ring was empty, so read the head again after storing the tail.
    for (let head = this.#load(this.#head); tail !== head; head = this.#load(this.#head)) {
      for (; tail !== head; tail = (tail + 1) >>> 0) {
        const slot = tail & (this.#slots - 1);
        const punt = this.#read(this.#base + slot * this.#size);
        if (punt !== undefined) punts.push(punt);
      }
      Atomics.store(this.#words, this.#tail, tail | 0);
      if (punts.length >= this.#slots) break;
    }
    return punts;
  }

  #load(word: number): number {
    return Atomics.load(this.#words, word) >>> 0;
  }

  #read(at: number): Punt | undefined {
    const { bytes, view } = this.#core;
    const name = at + RECORD.name;
    const from = readSockaddr(bytes.slice(name, name + view.getUint16(at + RECORD.nameLength, true)));
    if (from === undefined) return undefined;
    const message = at + RECORD.message;
    const end = at + this.#size - END_BYTES;
    const relay = view.getUint16(end + 2, true);
    return {
      ...from,
      bytes: bytes.slice(message, message + view.getUint16(at + RECORD.length, true)),
      length: view.getUint16(end, true),
      relay: relay === 0 ? undefined : relay - 1,
    };
  }
}

export function eventOfPunt(punt: Punt): DataplaneEvent {
  if (isRelayMessage(punt.bytes)) return { type: 'relay', ...punt };
  if (isProbePayload(punt.bytes)) return { type: 'fast-path-probe', ...punt };
  return { type: isProbe(punt.bytes) ? 'probe' : 'handshake', ...punt };
}
