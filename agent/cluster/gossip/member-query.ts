/**
 * Queries a cluster's members without joining it: a push/pull that announces no member, and a ping by name,
 * both over TCP. Works with any memberlist node.
 */
import { connect } from 'node:net';
import type { Address } from '../../../proto/env.ts';
import { bytesToIp } from '../../../proto/address.ts';
import { openBlock } from '../../../proto/memberlist/encrypted-block.ts';
import type { Encryptor } from '../../../proto/memberlist/encrypted-block.ts';
import { encodeStream } from '../../../proto/memberlist/stream-message.ts';
import { StreamParser } from '../../../proto/memberlist/stream-parser.ts';
import type { StreamMessage } from '../../../proto/memberlist/stream-parser.ts';
import { NODE_STATE } from '../../../proto/swim/membership.ts';
import type { EncryptionDeps } from '../../../proto/swim/encryption.ts';
import { systemRng } from '../../platform/base/entropy.ts';

export interface QueryOptions {
  /** Local source address. */
  readonly from: string;
  /** undefined: gossip is not encrypted. */
  readonly encryption: EncryptionDeps | undefined;
  readonly timeoutMs: number;
}

export interface LiveMember {
  readonly name: string;
  readonly addr: Address;
}

const NO_BYTES = new Uint8Array(0);

/** The members that the node at `to` considers alive, including itself; undefined: no answer. */
export async function membersAt(to: Address, options: QueryOptions): Promise<LiveMember[] | undefined> {
  const request = {
    type: 'pushPull',
    join: false,
    nodes: [],
    userState: NO_BYTES,
    signedInts: false,
  } as const;
  const answer = await ask(to, request, options);
  if (answer?.type !== 'pushPull') return undefined;
  return answer.nodes.flatMap(({ name, addr, port, state }) => {
    const ip = bytesToIp(addr ?? NO_BYTES);
    const isUp = state === NODE_STATE.alive || state === NODE_STATE.suspect;
    return isUp && ip !== undefined ? [{ name, addr: { ip, port } }] : [];
  });
}

/** Whether a node of that name is running there. */
export async function isRunning({ name, addr }: LiveMember, options: QueryOptions): Promise<boolean> {
  const seqNo = systemRng().u32();
  const source = { sourceAddr: null, sourcePort: 0, sourceNode: '' } as const;
  const request = { type: 'ping', node: name, seqNo, ...source } as const;
  const answer = await ask(addr, request, options);
  return answer?.type === 'ack' && answer.seqNo === seqNo;
}

/** Also tries unencrypted in transition mode, as the other side may have no key yet. */
async function ask(
  to: Address,
  request: StreamMessage,
  options: QueryOptions,
): Promise<StreamMessage | undefined> {
  const { encryption } = options;
  if (encryption === undefined || encryption.keyring.isEmpty)
    return encryption?.mode === 'required' ? undefined : exchange(to, request, options, undefined);
  const rng = systemRng();
  const nonce = (): Uint8Array => new Uint8Array(Uint32Array.of(rng.u32(), rng.u32(), rng.u32()).buffer);
  const encryptor: Encryptor = { aead: encryption.aead, key: encryption.keyring.base, version: 1, nonce };
  const answer = await exchange(to, request, options, encryptor);
  return answer === undefined && encryption.mode === 'transition'
    ? exchange(to, request, options, undefined)
    : answer;
}

/** Sends one message and reads one answer. Any error counts as no answer. */
function exchange(
  to: Address,
  request: StreamMessage,
  { from, encryption, timeoutMs }: QueryOptions,
  encryptor: Encryptor | undefined,
): Promise<StreamMessage | undefined> {
  const parser = new StreamParser(NO_BYTES, {
    isEncryptionRequired: encryption?.mode === 'required',
    open:
      encryption && ((block, aad) => openBlock(encryption.aead, encryption.keyring.keys, aad, block).plain),
  });
  return new Promise((resolve) => {
    const isWildcard = from === '0.0.0.0' || from === '::';
    const socket = connect({ host: to.ip, port: to.port, ...(!isWildcard && { localAddress: from }) });
    const end = (answer?: StreamMessage): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(answer);
    };
    const timer = setTimeout(end, timeoutMs);
    socket.on('connect', () => socket.write(encodeStream(request, NO_BYTES, { encryptor })));
    socket.on('data', (bytes: Buffer) => {
      try {
        const answer = parser.push(bytes);
        if (answer !== undefined) end(answer);
      } catch {
        end();
      }
    });
    socket.on('error', () => end());
    socket.on('close', () => end());
  });
}
