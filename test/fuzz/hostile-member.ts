/** A simulated host that completes the handshake of an enrolment stream, and then encrypts any plaintext. */
import { toHex } from '../../proto/bytes.ts';
import { Counters } from '../../proto/counters.ts';
import { Channel } from '../../proto/enrolment/channel.ts';
import type { ChannelDeps, Conversation } from '../../proto/enrolment/channel.ts';
import type { Message } from '../../proto/enrolment/messages.ts';
import type { Address } from '../../proto/env.ts';
import { KEY_BYTES } from '../../proto/tunnel/crypto.ts';
import type { TunnelCrypto } from '../../proto/tunnel/crypto.ts';
import type { TunnelPsk } from '../../proto/tunnel/psk.ts';
import { cheapIdentity } from '../sim/cheap-identity.ts';
import type { SimNode } from '../sim/sim-node.ts';
import type { Simulation } from '../sim/simulation.ts';

/** The channel encodes this message, and the cipher replaces it. */
const PLACEHOLDER: Message = { type: 'done' };
/** The receiver skips a message of an unknown type, so the conversation has not begun after it. */
const UNKNOWN_MESSAGE = Uint8Array.of(0);

export class HostileMember {
  readonly #node: SimNode;
  readonly #deps: ChannelDeps;
  #channel: Channel | undefined;
  #plaintext: Uint8Array = UNKNOWN_MESSAGE;
  #hello: Uint8Array | undefined;
  /** The hashes in the latest SYNC and VIEW of the other host. */
  readonly #hashes = new Map<string, string>();

  /** The host also accepts streams with these psks. */
  constructor(sim: Simulation, name: string, ip: string, psks: readonly TunnelPsk[]) {
    const identity = cheapIdentity(name);
    this.#node = sim.addNode({ name, ip, keepEvents: false });
    const crypto = this.#replacing(identity.crypto);
    this.#deps = {
      ...identity,
      crypto,
      rng: sim.rng.fork(name),
      swim: this.#node.swim,
      counters: new Counters(),
    };

    this.#node.swim.enrolmentStreams.serve = (_from, stream) =>
      Channel.accept(this.#deps, stream, {
        psksOf: (id) => psks.filter((psk) => psk.id === id),
        mayHandshake: () => true,
        accept: (channel) => this.#converse(channel),
      });
  }

  /** A `hello` that is not empty replaces the key and the name in the handshake. */
  dial(to: { readonly name: string; readonly addr: Address }, psk: TunnelPsk, hello: Uint8Array): void {
    const keyHex = toHex(cheapIdentity(to.name).signer.publicKey);
    this.#hello = hello.length > 0 ? hello : undefined;
    this.#node.do((_swim, now) =>
      Channel.dial(now, this.#deps, { addr: to.addr, keyHex, psk }, (channel) => ({
        ...this.#converse(channel),
        first: () => PLACEHOLDER,
      })),
    );
    this.#hello = undefined;
  }

  /** Sends on the latest stream, whichever host has dialled it. */
  send(plaintext: Uint8Array): void {
    this.#plaintext = plaintext;
    this.#node.do(() => this.#channel?.send([PLACEHOLDER]));
    this.#plaintext = UNKNOWN_MESSAGE;
  }

  /** The hash that the other host has sent in a message of this type. The fuzzer could not guess it. */
  hashOf(type: 'sync' | 'view'): string | undefined {
    return this.#hashes.get(type);
  }

  end(): void {
    this.#node.do(() => this.#channel?.end());
  }

  #converse(channel: Channel): Conversation {
    this.#channel = channel;
    return {
      handleMessage: (_now, message) => {
        if ('hash' in message) this.#hashes.set(message.type, message.hash);
      },
      handleFailure: () => {},
    };
  }

  /** The handshake encrypts the static key and the hello with associated data. Later messages have none. */
  #replacing(crypto: TunnelCrypto): TunnelCrypto {
    return {
      ...crypto,
      encrypt: (key, nonce, aad, plain) => {
        const inHandshake = plain.length > KEY_BYTES ? (this.#hello ?? plain) : plain;
        return crypto.encrypt(key, nonce, aad, aad.length === 0 ? this.#plaintext : inHandshake);
      },
    };
  }
}
