import type { Address } from '../env.ts';
import { isStandIn } from '../stand-in.ts';
import type { VersionRange } from '../versions.ts';
import type { TunnelContext } from './context.ts';
import { KEY_BYTES, concat, random } from './crypto.ts';
import type { KeyPair, TunnelCrypto } from './crypto.ts';
import {
  MAC_BYTES,
  initiationHeader,
  initiationPayload,
  prologueOf,
  readInitiation,
  responseBody,
  responsePayload,
  timestampOf,
  versionsOf,
} from './messages.ts';
import { Handshake, IK_PSK2 } from './noise.ts';
import { macKeysOf, macOf } from './psk.ts';
import type { MacKeys, TunnelPsk } from './psk.ts';

/** Builds and verifies the messages of the handshake, for both sides. */
export interface PendingHandshake {
  readonly localIndex: number;
  readonly pskId: number;
  readonly handshake: Handshake;
  /** Keys for messages to the peer, and for messages to us. */
  readonly macKeys: MacKeys;
  readonly ownMacKeys: MacKeys;
  readonly mac1: Uint8Array;
  readonly message: Uint8Array;
  readonly sentMs: number;
  hasCookie: boolean;
}

/** The parts of a peer's tunnel (peer-tunnel.ts) that a handshake uses. */
interface HandshakePeer {
  readonly staticKey: Uint8Array;
  readonly addr: Address;
  staticShared(): Uint8Array | undefined;
  nextTimestamp(now: number): number;
  admitInitiation(now: number, timestamp: number, from: Address): 'answer' | 'stale-timestamp' | 'tie-break';
}

/**
 * Creates an initiation to the peer. `full`: no index is free; `unusable`: the peer's static key is invalid.
 */
export function startHandshake<Peer extends HandshakePeer>(
  context: TunnelContext<Peer>,
  peer: Peer,
  psk: TunnelPsk,
  now: number,
  cookie: Uint8Array | undefined,
): PendingHandshake | 'full' | 'unusable' {
  const { crypto, staticKeys, indexes } = context;
  const shared = peer.staticShared();
  if (shared === undefined) return 'unusable';
  const localIndex = indexes.allocate(peer);
  if (localIndex === undefined) return 'full';
  const header = initiationHeader(localIndex, psk.id);
  const handshake = new Handshake({
    crypto,
    pattern: IK_PSK2,
    role: 'initiator',
    prologue: prologueOf(header),
    staticKeys,
    remoteStatic: peer.staticKey,
    psk: psk.key.reveal(),
    admit: () => shared,
  });
  const noise = handshake.write(
    initiationPayload(peer.nextTimestamp(now), context.versions),
    freshKeys(context),
  );
  if (noise === undefined) {
    indexes.free(localIndex);
    return 'unusable';
  }
  const macKeys = macKeysOf(crypto, psk, peer.staticKey);
  const body = concat(header, noise);
  const mac1 = macOf(crypto, macKeys.mac1.reveal(), body);
  const covered = concat(body, mac1);
  const mac2 = cookie === undefined ? new Uint8Array(MAC_BYTES) : macOf(crypto, cookie, covered);
  return {
    localIndex,
    pskId: psk.id,
    handshake,
    macKeys,
    ownMacKeys: macKeysOf(crypto, psk, staticKeys.publicKey),
    mac1,
    message: concat(covered, mac2),
    sentMs: now,
    hasCookie: false,
  };
}

/** Overwrites the secrets that were kept for the answer. */
export function forgetHandshake({ handshake, macKeys, ownMacKeys }: PendingHandshake): void {
  handshake.destroy();
  for (const { mac1, cookie } of [macKeys, ownMacKeys]) {
    mac1.destroy();
    cookie.destroy();
  }
}

/** A fresh initiation from an authenticated peer. */
export interface Admitted<Peer> {
  readonly peer: Peer;
  readonly handshake: Handshake;
  readonly remoteIndex: number;
  /** Versions that the sender supports. */
  readonly versions: VersionRange;
}

/** Decrypts an initiation. Returns its sender, or the reason for refusing it. */
export function admitInitiation<Peer extends HandshakePeer>(
  context: TunnelContext,
  psk: TunnelPsk,
  now: number,
  bytes: Uint8Array,
  from: Address,
  peerOf: (staticKey: Uint8Array) => Peer | undefined,
): Admitted<Peer> | { readonly refused: string; readonly peer?: Peer } {
  const { crypto, staticKeys } = context;
  const { prologue, noise, senderIndex } = readInitiation(bytes);
  let peer: Peer | undefined;
  const handshake = new Handshake({
    crypto,
    pattern: IK_PSK2,
    role: 'responder',
    prologue,
    staticKeys,
    psk: psk.key.reveal(),
    admit: (remoteStatic) => {
      peer = peerOf(remoteStatic);
      return peer?.staticShared() ?? false;
    },
  });
  const payload = handshake.read(noise);
  if (payload === undefined || peer === undefined) {
    const isUnknown = handshake.remoteStatic !== undefined && peer === undefined;
    return { refused: isUnknown ? 'unknown-identity' : 'initiation' };
  }
  const isExpected = from.ip === peer.addr.ip || isStandIn(peer.addr.ip);
  const refused = isExpected ? refusalOf(peer, now, payload, from) : 'wrong-address';
  if (refused === undefined)
    return { peer, handshake, remoteIndex: senderIndex, versions: versionsOf(payload) };
  handshake.destroy();
  return { refused, peer };
}

function refusalOf(peer: HandshakePeer, now: number, payload: Uint8Array, from: Address): string | undefined {
  const timestamp = timestampOf(payload);
  if (!Number.isSafeInteger(timestamp)) return 'initiation';
  const verdict = peer.admitInitiation(now, timestamp, from);
  return verdict === 'answer' ? undefined : verdict;
}

/** The response to an admitted initiation; undefined when the initiator's ephemeral key is invalid. */
export function answerOf(
  context: TunnelContext,
  { peer, handshake, remoteIndex }: Admitted<HandshakePeer>,
  psk: TunnelPsk,
  localIndex: number,
  version: number | undefined,
): Uint8Array | undefined {
  const payload = responsePayload(localIndex, version, context.versions);
  const noise = handshake.write(payload, freshKeys(context));
  if (noise === undefined) return undefined;
  const body = responseBody(remoteIndex, noise);
  const { mac1 } = macKeysOf(context.crypto, psk, peer.staticKey);
  return concat(body, macOf(context.crypto, mac1.reveal(), body));
}

function freshKeys({ rng, crypto }: TunnelContext): KeyPair {
  const secretKey = random(rng, KEY_BYTES);
  return { secretKey, publicKey: crypto.x25519PublicKey(secretKey) };
}

/** Wraps the primitives to call `count` for every X25519 operation. */
export function countingDh(crypto: TunnelCrypto, count: () => void): TunnelCrypto {
  return {
    ...crypto,
    x25519: (secretKey, publicKey) => {
      count();
      return crypto.x25519(secretKey, publicKey);
    },
    x25519PublicKey: (secretKey) => {
      count();
      return crypto.x25519PublicKey(secretKey);
    },
  };
}
