/**
 * Creates an nftables table through a netfilter netlink socket: include/uapi/linux/netfilter/nf_tables.h.
 *
 * The table belongs to that socket (NFT_TABLE_F_OWNER, Linux 5.12). No other program can change or flush it, and the kernel
 * removes it when the socket is closed or its process dies.
 */
import { MSG_DONTWAIT, recv } from './libc.ts';
import { NLM_F_ACK, acknowledgement, attributeOf, netlinkRequestOf, sendToKernel } from './rtnetlink.ts';

const NFNL_SUBSYS_NFTABLES = 10;
const [BATCH_BEGIN, BATCH_END] = [0x10, 0x11];
const [NEW_TABLE, NEW_CHAIN, NEW_RULE] = [0, 3, 6];
const [NLM_F_CREATE, NLM_F_APPEND] = [0x400, 0x800];
const NLA_F_NESTED = 0x8000;
const NFT_TABLE_F_OWNER = 2;
const ANSWER_BYTES = 16_384;

export const [EQUAL, NOT_EQUAL] = [0, 1];
export const [DROP, ACCEPT] = [0, 1];
/** The register that every expression here loads into and compares. */
export const REGISTER = u32(1);

export interface BaseChain {
  readonly name: string;
  readonly type: 'filter' | 'nat';
  readonly hook: number;
  readonly priority: number;
  /** Each rule is a list of expressions. */
  readonly rules: readonly (readonly Uint8Array[])[];
}

/** Returns undefined on success, or the name of the kernel's error. */
export function createOwnedTable(
  netlink: number,
  family: number,
  table: string,
  chains: readonly BaseChain[],
): string | undefined {
  const message = (type: number, flags: number, attributes: readonly Uint8Array[]): Uint8Array =>
    netlinkRequestOf((NFNL_SUBSYS_NFTABLES << 8) | type, NLM_F_CREATE | NLM_F_ACK | flags, [
      Uint8Array.of(family, 0, 0, 0),
      text(1, table),
      ...attributes,
    ]);
  const messages = [
    message(NEW_TABLE, 0, [attributeOf(2, u32(NFT_TABLE_F_OWNER))]),
    ...chains.flatMap(({ name, type, hook, priority, rules }) => [
      message(NEW_CHAIN, 0, [
        text(3, name),
        nested(4, [attributeOf(1, u32(hook)), attributeOf(2, u32(priority))]),
        text(7, type),
      ]),
      ...rules.map((rule) => message(NEW_RULE, NLM_F_APPEND, [text(2, name), nested(4, rule)])),
    ]),
  ];
  const batch = Buffer.concat([batchMarker(BATCH_BEGIN), ...messages, batchMarker(BATCH_END)]);
  if (!sendToKernel(netlink, batch)) return 'not sent';
  // The kernel acknowledges each message, and the first failure is the cause.
  const answer = new Uint8Array(ANSWER_BYTES);
  for (let left = messages.length; left > 0; left--) {
    const length = recv(netlink, answer, answer.length, MSG_DONTWAIT);
    const failure = acknowledgement(answer.subarray(0, Math.max(0, length)));
    if (failure !== undefined) return failure;
  }
  return undefined;
}

export function expression(name: string, data: readonly Uint8Array[]): Uint8Array {
  return nested(1, [text(1, name), nested(2, data)]);
}

/** Loads a property of the packet: NFT_META_*. */
export function meta(key: number): Uint8Array {
  return expression('meta', [attributeOf(1, REGISTER), attributeOf(2, u32(key))]);
}

/** Loads bytes of a header: NFT_PAYLOAD_*. */
export function payload(base: number, offset: number, length: number): Uint8Array {
  const values = [REGISTER, u32(base), u32(offset), u32(length)];
  return expression(
    'payload',
    values.map((value, index) => attributeOf(index + 1, value)),
  );
}

export function compare(load: Uint8Array, operation: number, value: Uint8Array): Uint8Array[] {
  const data = nested(3, [attributeOf(1, value)]);
  return [load, expression('cmp', [attributeOf(1, REGISTER), attributeOf(2, u32(operation)), data])];
}

export function verdict(code: number): Uint8Array {
  const data = nested(2, [nested(2, [attributeOf(1, u32(code))])]);
  return expression('immediate', [attributeOf(1, u32(0)), data]);
}

export function nested(type: number, attributes: readonly Uint8Array[]): Uint8Array {
  return attributeOf(type | NLA_F_NESTED, Buffer.concat(attributes));
}

/** In network byte order. */
export function u32(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setInt32(0, value);
  return bytes;
}

function text(type: number, value: string): Uint8Array {
  return attributeOf(type, new TextEncoder().encode(`${value}\0`));
}

function batchMarker(type: number): Uint8Array {
  return netlinkRequestOf(type, 0, [Uint8Array.of(0, 0, 0, NFNL_SUBSYS_NFTABLES)]);
}
