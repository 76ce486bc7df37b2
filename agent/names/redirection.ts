/**
 * The nftables rules that redirect a container's DNS queries to a socket of overlayd. They come before Docker's own NAT rule, in the
 * namespace of the given netlink socket.
 *
 * The table belongs to that socket (NFT_TABLE_F_OWNER, Linux 5.12). When the process dies, the kernel removes the table, and queries
 * go to Docker's resolver again.
 *
 * A killed process cannot delete its conntrack entries, and a client that keeps its socket would keep sending to the closed port.
 * The redirected queries therefore have a conntrack zone of their own, which no packet enters once the table is gone.
 */
import { AF_INET, MSG_DONTWAIT, recv } from '../io/libc.ts';
import {
  NLM_F_ACK,
  NLMSG_HEADER_SIZE,
  acknowledgement,
  attributeOf,
  discardMessages,
  sendToKernel,
} from '../io/rtnetlink.ts';

/** On sockets whose questions are for Docker's resolver. */
export const PAST_US_MARK = 0x6f76_6c64;
/** Docker's resolver, as every container sees it. */
export const RESOLVER = '127.0.0.11';
export const DNS_PORT = 53;
/** What the kernel lets through to our socket; the rest costs nobody but the container that sends it. */
export const QUESTIONS_PER_SECOND = 10_000;

const TABLE = 'overlayd-names';
const SUBSYSTEM = 10 << 8;
const [BATCH_BEGIN, BATCH_END] = [0x10, 0x11];
const [NEW_TABLE, DELETE_TABLE, NEW_CHAIN, NEW_RULE] = [
  SUBSYSTEM | 0,
  SUBSYSTEM | 2,
  SUBSYSTEM | 3,
  SUBSYSTEM | 6,
];
const NLM_F_REQUEST = 1;
const NLM_F_CREATE = 0x400;
const NLM_F_APPEND = 0x800;
const NFT_TABLE_F_OWNER = 2;
const LOCAL_OUT = 3;
/** Docker's rules are at -100. */
const BEFORE_DOCKER = -101;
const BEFORE_CONNTRACK = -300;
const NFT_CT_ZONE = 17;
const SOURCE = { addressOffset: 12, portOffset: 0 };
const DESTINATION = { addressOffset: 16, portOffset: 2 };
const LOOPBACK = [127, 0, 0, 1];
const [NETWORK_HEADER, TRANSPORT_HEADER] = [1, 2];
const [MARK, PROTOCOL] = [3, 16];
const [EQUAL, NOT_EQUAL] = [0, 1];
const REGISTER = u32(1);
const UDP = 17;

/** Redirects queries to `port` of 127.0.0.1. Returns undefined on success, or else the name of the kernel's error. */
export function redirectQuestions(netlink: number, port: number): string | undefined {
  const rules = redirectRules(port);
  // A kernel without CONFIG_NF_CONNTRACK_ZONES refuses the first transaction as a whole.
  return commit(netlink, [...rules, ...zoneRules(port)]) === undefined ? undefined : commit(netlink, rules);
}

/** Removes the rules and leaves the socket open. */
export function removeRedirect(netlink: number): void {
  commit(netlink, [message(DELETE_TABLE, 0, AF_INET, [text(1, TABLE)])]);
}

function redirectRules(port: number): Uint8Array[] {
  return [
    message(NEW_TABLE, NLM_F_CREATE, AF_INET, [text(1, TABLE), attributeOf(2, u32(NFT_TABLE_F_OWNER))]),
    chain('questions', 'nat', BEFORE_DOCKER),
    rule('questions', [...clientQuery(), load(u16(port)), expression('redir', [attributeOf(1, REGISTER)])]),
    chain('flood', 'filter', 0),
    rule('flood', [
      ...udp(DESTINATION, LOOPBACK, port),
      expression('limit', [
        attributeOf(1, u64(QUESTIONS_PER_SECOND)),
        attributeOf(2, u64(1)),
        attributeOf(3, u32(QUESTIONS_PER_SECOND)),
        attributeOf(4, u32(0)),
        attributeOf(5, u32(1)), // over the limit
      ]),
      expression('immediate', [attributeOf(1, u32(0)), nested(2, [nested(2, [attributeOf(1, u32(0))])])]),
    ]),
  ];
}

/** Tracks the redirected queries and their responses in the zone that has the number of the port. */
function zoneRules(port: number): Uint8Array[] {
  const setZone = [
    load(new Uint8Array(Uint16Array.of(port).buffer)),
    expression('ct', [attributeOf(2, u32(NFT_CT_ZONE)), attributeOf(4, REGISTER)]),
  ];
  return [
    chain('zone', 'filter', BEFORE_CONNTRACK),
    rule('zone', [...clientQuery(), ...setZone]),
    rule('zone', [...udp(SOURCE, LOOPBACK, port), ...setZone]),
  ];
}

/** Sends one transaction. Returns undefined, or the error of the first message that failed. */
function commit(netlink: number, messages: readonly Uint8Array[]): string | undefined {
  const batch = [message(BATCH_BEGIN, 0, 0, [], 10), ...messages, message(BATCH_END, 0, 0, [], 10)];
  if (!sendToKernel(netlink, joined(batch))) return 'not sent';
  const answer = new Uint8Array(16_384);
  let failure: string | undefined;
  for (let left = messages.length; left > 0 && failure === undefined; left--) {
    const length = recv(netlink, answer, answer.length, MSG_DONTWAIT);
    failure = acknowledgement(answer.subarray(0, Math.max(0, length)));
  }
  discardMessages(netlink);
  return failure;
}

function chain(name: string, type: string, priority: number): Uint8Array {
  const hook = nested(4, [attributeOf(1, u32(LOCAL_OUT)), attributeOf(2, u32(priority))]);
  return message(NEW_CHAIN, NLM_F_CREATE, AF_INET, [text(1, TABLE), text(3, name), hook, text(7, type)]);
}

function rule(chainName: string, expressions: readonly Uint8Array[]): Uint8Array {
  const list = nested(4, expressions);
  const flags = NLM_F_CREATE | NLM_F_APPEND;
  return message(NEW_RULE, flags, AF_INET, [text(1, TABLE), text(2, chainName), list]);
}

/** Matches a query to Docker's resolver, unless overlayd is forwarding it. */
function clientQuery(): Uint8Array[] {
  const packetMark = expression('meta', [attributeOf(1, REGISTER), attributeOf(2, u32(MARK))]);
  return [...udp(DESTINATION, [127, 0, 0, 11], DNS_PORT), ...compare(packetMark, NOT_EQUAL, mark())];
}

function udp(side: typeof SOURCE, address: readonly number[], port: number): Uint8Array[] {
  const protocol = expression('meta', [attributeOf(1, REGISTER), attributeOf(2, u32(PROTOCOL))]);
  return [
    ...compare(header(NETWORK_HEADER, side.addressOffset, 4), EQUAL, Uint8Array.from(address)),
    ...compare(protocol, EQUAL, Uint8Array.of(UDP)),
    ...compare(header(TRANSPORT_HEADER, side.portOffset, 2), EQUAL, u16(port)),
  ];
}

/** Puts a constant into the register. */
function load(value: Uint8Array): Uint8Array {
  return expression('immediate', [attributeOf(1, REGISTER), nested(2, [attributeOf(1, value)])]);
}

function header(base: number, offset: number, length: number): Uint8Array {
  const parts = [REGISTER, u32(base), u32(offset), u32(length)];
  return expression(
    'payload',
    parts.map((value, index) => attributeOf(index + 1, value)),
  );
}

function compare(loaded: Uint8Array, operation: number, value: Uint8Array): Uint8Array[] {
  const data = nested(3, [attributeOf(1, value)]);
  return [loaded, expression('cmp', [attributeOf(1, REGISTER), attributeOf(2, u32(operation)), data])];
}

/** One element of a rule's list. */
function expression(name: string, data: readonly Uint8Array[]): Uint8Array {
  return nested(1, [text(1, name), nested(2, data)]);
}

function message(
  type: number,
  flags: number,
  family: number,
  attributes: readonly Uint8Array[],
  resource = 0,
): Uint8Array {
  const body = joined(attributes);
  const bytes = new Uint8Array(NLMSG_HEADER_SIZE + 4 + body.length);
  const view = new DataView(bytes.buffer);
  const isBatch = type < SUBSYSTEM;
  view.setUint32(0, bytes.length, true);
  view.setUint16(4, type, true);
  view.setUint16(6, NLM_F_REQUEST | flags | (isBatch ? 0 : NLM_F_ACK), true);
  view.setUint8(NLMSG_HEADER_SIZE, family);
  view.setUint16(NLMSG_HEADER_SIZE + 2, resource);
  bytes.set(body, NLMSG_HEADER_SIZE + 4);
  return bytes;
}

function nested(type: number, attributes: readonly Uint8Array[]): Uint8Array {
  return attributeOf(type | 0x8000, joined(attributes));
}

function text(type: number, value: string): Uint8Array {
  return attributeOf(type, new TextEncoder().encode(`${value}\0`));
}

function joined(parts: readonly Uint8Array[]): Uint8Array {
  return Uint8Array.from(parts.flatMap((part) => [...part]));
}

/** As the kernel holds it in a register: in the order of this machine. */
function mark(): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setUint32(0, PAST_US_MARK, true);
  return bytes;
}

function u16(value: number): Uint8Array {
  return Uint8Array.of(value >> 8, value & 0xff);
}

function u32(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setInt32(0, value);
  return bytes;
}

function u64(value: number): Uint8Array {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, BigInt(value));
  return bytes;
}
