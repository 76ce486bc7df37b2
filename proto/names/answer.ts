/**
 * Decides whether overlayd answers a container's DNS query, and writes the response. Like Docker's resolver
 * (moby, libnetwork/resolver.go), it answers A, AAAA, MX and PTR. All other types are forwarded even for the
 * name of a container, so an alias such as `example.com` does not hide the TXT or SRV records of that domain.
 *
 * A name without an address of the requested family gets an empty response. NXDOMAIN would deny the other
 * family too.
 */
import { ipToBytes } from '../address.ts';
import { lookUpName, lookUpReverse } from './lookup.ts';
import type { NamedNetwork } from './lookup.ts';
import { RCODE, TYPE, encodeName, readQuestion, writeResponse } from './message.ts';
import type { Question, Transport } from './message.ts';

/** The TTL is short because containers move. */
const TTL_SECONDS = 5;

/** The response, or the reason why there is none. An `unknown` query is for the upstream resolver. */
export type Verdict = Uint8Array | 'malformed' | 'unknown';

/**
 * A search domain of the container's runtime. A name under it is looked up without it, and no upstream
 * resolver knows it.
 */
export interface LocalDomain {
  /** In lower case. */
  readonly name: string;
  /** False while names may be missing, so that an unknown name must not get NXDOMAIN yet. */
  readonly isComplete: boolean;
}

/**
 * `networks` are in search order. `random` is in [0, 1) and rotates the addresses of other containers.
 */
export function answerQuery(
  message: Uint8Array,
  networks: readonly NamedNetwork[],
  random: number,
  transport: Transport = 'udp',
  domain?: LocalDomain,
): Verdict {
  const question = readQuestion(message);
  if (question === 'malformed') return question;
  if (question === 'other') return 'unknown';
  const isLocal = domain !== undefined && question.name.toLowerCase().endsWith(`.${domain.name}`);
  const name = isLocal ? question.name.slice(0, -domain.name.length - 1) : question.name;
  const records = recordsFor({ ...question, name }, networks, random);
  if (records === undefined) {
    if (!isLocal || !domain.isComplete) return 'unknown';
    const rcode = lookUpName(name, networks) === undefined ? RCODE.nameError : RCODE.noError;
    return writeResponse(message, question, transport, { rcode });
  }
  const isKnownVersion = (question.edns?.version ?? 0) === 0;
  const response = isKnownVersion ? { records, ttlSeconds: TTL_SECONDS } : { rcode: RCODE.badVersion };
  return writeResponse(message, question, transport, response);
}

function recordsFor(
  { name, type }: Question,
  networks: readonly NamedNetwork[],
  random: number,
): Iterable<Uint8Array> | undefined {
  if (type === TYPE.ptr) {
    const target = lookUpReverse(name, networks);
    const data = target === undefined ? undefined : encodeName(target);
    return data && [data];
  }
  if (type !== TYPE.a && type !== TYPE.aaaa && type !== TYPE.mx) return undefined;
  const match = lookUpName(name, networks);
  if (match === undefined || match === 'upstream') return undefined;
  // An empty response to MX makes a mail client use the address of the name (RFC 5321, section 5.1).
  const ofType = match.filter((ip) => type === (ip.includes(':') ? TYPE.aaaa : TYPE.a));
  const others = new Set(ofType);
  // A program that binds to its own name takes the first address.
  const own = networks.flatMap(({ ownAddresses = [] }) => ownAddresses).filter((ip) => others.delete(ip));
  return encoded([...own, ...rotated([...others], random)]);
}

function rotated(addresses: readonly string[], random: number): string[] {
  const first = Math.floor(random * addresses.length);
  return [...addresses.slice(first), ...addresses.slice(0, first)];
}

/** The addresses are encoded lazily, because a response may hold only a few. */
function* encoded(addresses: readonly string[]): Generator<Uint8Array> {
  for (const ip of addresses) {
    const bytes = ipToBytes(ip);
    if (bytes !== undefined) yield bytes;
  }
}
