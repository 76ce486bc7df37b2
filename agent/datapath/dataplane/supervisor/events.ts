/**
 * Reads the core's event ring on the main thread (layout: core-exports.ts). When the ring is full, the packet
 * thread counts the event as lost and continues. If `takeLost` reports that, the caller must resynchronise
 * with the core's tables.
 */
import { readMac } from '../../../platform/io/mac.ts';
import { ipText } from '../../../platform/io/sockaddr.ts';
import type { RingCore } from './commands.ts';
import { constant } from '../shared/core.ts';
import type { Core } from '../shared/core.ts';
import type { DataplaneEvent } from '../dataplane.ts';

/**
 * An event as the core reports it. The supervisor handles the last three types itself and passes the others
 * on.
 */
export type CoreEvent =
  | Extract<
      DataplaneEvent,
      {
        type:
          | 'mac-learned'
          | 'mac-expired'
          | 'ip-learned'
          | 'ip-confirmed'
          | 'gateway-claimed'
          | 'refused'
          | 'command-failed';
      }
    >
  | { readonly type: 'session-received'; readonly slot: number }
  | { readonly type: 'punted' }
  | { readonly type: 'traffic' };

const RECORD = { type: 0, network: 4, port: 8, c: 12, mac: 16, ip: 24, d: 40 } as const;
const CLAIMS = ['none', 'stated', 'announced'] as const;
const IP_SIZE = 16;

export class EventRing {
  readonly #view: DataView;
  readonly #words: Int32Array;
  readonly #base: number;
  readonly #slots: number;
  readonly #size: number;
  readonly #head: number;
  readonly #tail: number;
  readonly #lost: number;
  readonly #types: Core['events'];
  readonly #ops: Core['ops'];
  readonly #reasons: Core['reasons'];
  #lostSeen = 0;

  constructor({
    memory,
    constants,
    events,
    ops,
    reasons,
  }: RingCore & Pick<Core, 'events' | 'ops' | 'reasons'>) {
    this.#view = new DataView(memory.buffer);
    this.#words = new Int32Array(memory.buffer);
    this.#base = constant(constants, 'EVENT_RING');
    this.#slots = constant(constants, 'EVENT_SLOTS');
    this.#size = constant(constants, 'EVENT_SIZE');
    this.#head = constant(constants, 'EVENT_HEAD') >>> 2;
    this.#tail = constant(constants, 'EVENT_TAIL') >>> 2;
    this.#lost = constant(constants, 'EVENTS_LOST') >>> 2;
    this.#types = events;
    this.#ops = ops;
    this.#reasons = reasons;
  }

  /** Takes all waiting events, oldest first. */
  drain(): CoreEvent[] {
    const head = Atomics.load(this.#words, this.#head) >>> 0;
    let tail = Atomics.load(this.#words, this.#tail) >>> 0;
    const events: CoreEvent[] = [];
    for (; tail !== head; tail = (tail + 1) >>> 0) {
      const event = this.#decode(this.#base + (tail & (this.#slots - 1)) * this.#size);
      if (event !== undefined) events.push(event);
    }
    Atomics.store(this.#words, this.#tail, tail | 0);
    return events;
  }

  /** True if events were lost since the last call. */
  takeLost(): boolean {
    const lost = Atomics.load(this.#words, this.#lost);
    const hasLostMore = lost !== this.#lostSeen;
    this.#lostSeen = lost;
    return hasLostMore;
  }

  #ip(at: number): string {
    return ipText(Uint8Array.from({ length: IP_SIZE }, (_, i) => this.#view.getUint8(at + RECORD.ip + i)));
  }

  #decode(at: number): CoreEvent | undefined {
    const view = this.#view;
    const network = view.getUint32(at + RECORD.network, true);
    const port = view.getUint32(at + RECORD.port, true);
    const c = view.getUint32(at + RECORD.c, true);
    const mac = readMac(view, at + RECORD.mac);
    switch (this.#types[view.getUint16(at + RECORD.type, true)]) {
      case 'mac-learned':
        return { type: 'mac-learned', network, port, mac, from: c === 0 ? undefined : c - 1 };
      case 'mac-expired':
        return { type: 'mac-expired', network, port, mac };
      case 'ip-learned':
        return { type: 'ip-learned', network, port, mac, ip: this.#ip(at), isSolicited: c !== 0 };
      case 'ip-confirmed':
        return { type: 'ip-confirmed', network, port, mac, ip: this.#ip(at) };
      case 'gateway-claimed':
        return { type: 'gateway-claimed', network, mac, ip: this.#ip(at) };
      case 'refused': {
        const ip = this.#ip(at);
        const claim = CLAIMS[view.getUint32(at + RECORD.d, true)] ?? 'none';
        const reason = this.#reasons[c] ?? `reason ${c}`;
        return { type: 'refused', network, port, reason, mac, ip: ip === '::' ? undefined : ip, claim };
      }
      case 'session-received':
        return { type: 'session-received', slot: c };
      case 'punted':
        return { type: 'punted' };
      case 'traffic':
        return { type: 'traffic' };
      case 'command-failed':
        return { type: 'command-failed', op: this.#ops[c] ?? `op ${c}` };
      default:
        return undefined; // Ignore event types that this code does not know.
    }
  }
}
