import type { Address } from '../../../proto/env.ts';
import { Lag } from '../../../proto/lag.ts';
import { decodeMessage } from '../../../proto/memberlist/messages.ts';
import type { Alive, Message } from '../../../proto/memberlist/messages.ts';
import { openPacket, encryptPacket } from '../../../proto/memberlist/packet.ts';
import { openBlock } from '../../../proto/memberlist/encrypted-block.ts';
import type { Encryptor } from '../../../proto/memberlist/encrypted-block.ts';
import { encodeStream } from '../../../proto/memberlist/stream-message.ts';
import { StreamParser } from '../../../proto/memberlist/stream-parser.ts';
import type { StreamMessage } from '../../../proto/memberlist/stream-parser.ts';
import { SeededRng } from '../../../proto/rng.ts';
import type { StreamAction, SwimDelegate, SwimEvent } from '../../../proto/swim/interface.ts';
import type { EncryptionDeps } from '../../../proto/swim/encryption.ts';
import type { SwimOptions } from '../../../proto/swim/options.ts';
import { Swim } from '../../../proto/swim/swim.ts';
import type { SwimDeps } from '../../../proto/swim/swim.ts';
import { encodeMessage } from '../../../proto/memberlist/messages.ts';

/** A single member under test. The test plays all of its peers, with real packets. */
export interface Sent {
  readonly to: Address;
  readonly bytes: Uint8Array;
  readonly messages: readonly Message[];
  /** Fingerprint of the key that encrypted it. */
  readonly key: string | undefined;
}

const NO_BYTES = new Uint8Array(0);

export class Bench {
  now = 1000;
  readonly swim: Swim;
  readonly sent: Sent[] = [];
  readonly events: SwimEvent[] = [];
  readonly actions: StreamAction[] = [];
  /** How the peers encrypt; undefined: in clear. */
  encryptor: Encryptor | undefined;
  readonly #encryption: EncryptionDeps | undefined;

  constructor(
    options: Partial<SwimOptions> = {},
    delegate: Partial<SwimDelegate> = {},
    encryption?: EncryptionDeps,
    more: Partial<SwimDeps> = {},
  ) {
    this.#encryption = encryption;
    this.swim = new Swim(
      { name: 'me', addr: { ip: '10.0.0.1', port: 7946 }, ...options },
      {
        rng: new SeededRng(1),
        lag: new Lag(),
        encryption,
        delegate: {
          localState: () => NO_BYTES,
          broadcasts: () => [],
          ackPayload: () => NO_BYTES,
          ...delegate,
        },
        ...more,
      },
    );
    this.swim.handleDeadline(this.now);
    this.poll();
  }

  /** Delivers one packet and decodes the answers. */
  hear(from: string, ...messages: Message[]): void {
    const settings = { label: NO_BYTES, compress: false, encryptor: this.encryptor };
    const bytes = encryptPacket(messages.map(encodeMessage), false, settings);
    this.swim.handleDatagram(this.now, bytes, { ip: from, port: 7946 });
    this.poll();
  }

  /** A peer at 10.0.0.`host` announces that it is alive. */
  alive(name: string, host: number, more: Partial<Alive> = {}): void {
    const vsn = Uint8Array.of(1, 5, 2, 0, 0, 0);
    const alive = {
      node: name,
      addr: Uint8Array.of(10, 0, 0, host),
      port: 7946,
      incarnation: 1,
      meta: null,
      vsn,
    };
    this.hear(`10.0.0.${host}`, { type: 'alive', ...alive, ...more });
  }

  /** Advances the time, deadline by deadline. */
  wait(ms: number): void {
    const end = this.now + ms;
    while (this.swim.nextDeadline() <= end) {
      this.now = Math.max(this.now, this.swim.nextDeadline());
      this.swim.handleDeadline(this.now);
      this.poll();
    }
    this.now = end;
  }

  poll(): void {
    for (let out = this.swim.pollTransmit(); out !== undefined; out = this.swim.pollTransmit()) {
      let key: string | undefined;
      const open = (block: Uint8Array, aad: Uint8Array): Uint8Array => {
        const opened = this.#open(block, aad);
        key = opened.key;
        return opened.plain;
      };
      const messages = openPacket(out.bytes, NO_BYTES, open).parts.map(decodeMessage);
      this.sent.push({ ...out, messages, key });
    }
    for (let event = this.swim.pollEvent(); event !== undefined; event = this.swim.pollEvent())
      this.events.push(event);
    for (let action = this.swim.pollStream(); action !== undefined; action = this.swim.pollStream()) {
      this.actions.push(action);
    }
  }

  /** A peer dials, sends this, and returns the answer. */
  dialIn(id: number, from: string, message: StreamMessage | Uint8Array): StreamMessage | undefined {
    this.swim.handleStreamOpen(this.now, id, { ip: from, port: 40_000 + id });
    const bytes =
      message instanceof Uint8Array
        ? message
        : encodeStream(message, NO_BYTES, { encryptor: this.encryptor });
    this.swim.handleStreamData(this.now, id, bytes);
    this.poll();
    const parser = new StreamParser(NO_BYTES, { open: (block, aad) => this.#open(block, aad).plain });
    for (const action of this.actions) {
      if (action.type === 'write' && action.id === id) return parser.push(action.bytes);
    }
    return undefined;
  }

  /** Decrypts with all keys of the ring. Clear messages pass. */
  #open(block: Uint8Array, aad: Uint8Array): { plain: Uint8Array; key: string | undefined } {
    const keys = this.#encryption?.keyring.keys ?? [];
    const isEncrypted = keys.length > 0 && (block[0] ?? 9) <= 1;
    if (!isEncrypted) return { plain: block, key: undefined };
    try {
      const { plain, key } = openBlock(this.#encryption!.aead, keys, aad, block);
      return { plain, key: key.fingerprint };
    } catch {
      return { plain: block, key: undefined };
    }
  }

  /** Messages of one kind sent since the last call of `forget`. */
  said<T extends Message['type']>(type: T): Extract<Message, { type: T }>[] {
    const all = this.sent.flatMap(({ messages }) => messages);
    return all.filter((message): message is Extract<Message, { type: T }> => message.type === type);
  }

  forget(): void {
    this.sent.length = 0;
    this.events.length = 0;
    this.actions.length = 0;
  }

  count(key: string): number {
    return this.swim.counters().counts.get(key) ?? 0;
  }

  stateOf(name: string): string | undefined {
    return this.swim.member(name)?.state;
  }
}
