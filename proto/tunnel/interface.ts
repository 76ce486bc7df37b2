import type { Address } from '../env.ts';
import type { Secret } from './secret.ts';

/**
 * Commands for the data path. Execute them in order, and before sending the messages from `pollTransmit`.
 *
 * install: decrypt datagrams with `localIndex` with `receiveKey` (AES-256-GCM, counter as in messages.ts).
 * The keys are overwritten when the session ends, so copy them, and overwrite the copy on `remove`. use:
 * encrypt datagrams to this peer with the session's `sendKey`, addressed to `remoteIndex`. The counter starts
 * at 0 and never repeats. remove: stop both. Without a session in use, nothing is sent to the peer.
 */
export type SessionEvent =
  | {
      readonly type: 'install';
      readonly peer: string;
      readonly localIndex: number;
      readonly remoteIndex: number;
      readonly sendKey: Secret;
      readonly receiveKey: Secret;
      readonly role: 'initiator' | 'responder';
    }
  | { readonly type: 'use'; readonly peer: string; readonly localIndex: number }
  | { readonly type: 'remove'; readonly peer: string; readonly localIndex: number };

export interface TunnelTransmit {
  readonly to: Address;
  readonly bytes: Uint8Array;
  /**
   * `to` is the source of the message that this one answers, not a peer's address. It must leave from the
   * data port.
   */
  readonly isReply?: true;
  /** The peer has not answered the previous message of this kind. */
  readonly isRepeated?: boolean;
}

/** The address of a peer, from its signed records. */
export interface TunnelPeer {
  /** X25519, 32 bytes. */
  readonly staticKey: Uint8Array;
  readonly addr: Address;
  /** This host is behind a router, whose mapping towards the peer it must keep alive. */
  readonly keepsMapping?: boolean;
}

/** A fresh and authentic message of a peer with a stand-in has come from this address. */
export interface TunnelMapping {
  readonly peer: string;
  readonly addr: Address;
}

export type TunnelProblem =
  | 'no answer'
  | 'no common version'
  | 'no cluster key'
  | 'no common cluster key'
  | 'identity unknown'
  | 'unusable identity'
  | 'wrong address';

export interface TunnelStatus {
  readonly peer: string;
  /**
   * established: in use and alive; silent: in use, but nothing arrives; handshake: none yet; idle: no cluster
   * key.
   */
  readonly state: 'established' | 'silent' | 'handshake' | 'idle';
  /** Age of the session in use. */
  readonly ageMs: number | undefined;
  /** Sessions since the first one. */
  readonly rekeys: number;
  /** Protocol version of the session. */
  readonly version: number | undefined;
  /** The last problem, until a session is established. */
  readonly lastError: TunnelProblem | undefined;
}
