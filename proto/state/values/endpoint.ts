/**
 * Value of an endpoint record (table 4, scope = VNI, key = MAC):
 *
 *   mobility seq varint · u8 nIP · nIP × (u8 length 4|16, bytes) · u8 flags (1: floating) · name text
 *   nIP × varint (2 × time of the claim + 1 if it was assigned)
 *   u8 nAlias · nAlias × text
 *   u8 nPorts · nPorts × (u8 protocol, varints: host port, port, count, length 0|4|16; host address)
 *   u8 health, 8: round robin, 16: labelled, 32: prefers the same host, 64: virtual IP · varint since
 *   varint number of records with further aliases (aliases.ts)
 *   16 bytes: the digest of the container's description, if it has one
 *   varint time at which the container got the interface (shorter than a digest)
 *
 * A text has a varint length and is UTF-8. The value may end after each line. Bytes after the last line
 * belong to later versions and are ignored.
 */
import { bytesToIp, ipToBytes } from '../../address.ts';
import { ByteReader, ByteWriter, WireError, encodeText, fromHex, toHex } from '../../bytes.ts';
import { readIp } from './vtep.ts';

/**
 * When and how an endpoint got one of its addresses. Decides between several endpoints with the same address.
 */
export interface IpClaim {
  /**
   * Wall-clock time of the claim, or later than the claim that it supersedes. 0: not claimed since a restart.
   */
  readonly sinceMs: number;
  /** Allocated by Docker, not only seen in frames. */
  readonly isAssigned: boolean;
}

/** Published ports: `count` consecutive host ports that are forwarded to the endpoint. */
export interface PublishedPorts {
  /** IANA number. */
  readonly protocol: number;
  readonly hostPort: number;
  readonly port: number;
  readonly count: number;
  /** Undefined: all addresses of the host. */
  readonly hostIp?: string;
}

/** In the order of their numbers on the wire. */
export const HEALTH = ['running', 'healthy', 'starting', 'unhealthy', 'draining', 'paused'] as const;
/**
 * `running`: the container has no health check. `draining`: it is about to stop, or a command has drained
 * it. `paused`: it was paused with `docker pause`.
 */
export type Health = (typeof HEALTH)[number];

/** The role of an endpoint as a backend of services. */
export interface ServiceRole {
  readonly health: Health;
  /** DNS responses for its services contain the addresses of the backends instead of a virtual IP (dnsrr). */
  readonly isRoundRobin: boolean;
  /** A label names its service, which is the first alias. */
  readonly isLabelled: boolean;
  /** Its services prefer the backends on the client's host. */
  readonly prefersSameHost?: true;
  /** The aliases that precede its short ID are services, even without another backend. */
  readonly wantsVip?: true;
  /** When the first backend of its services started; 0 if there was no earlier backend. */
  readonly sinceMs: number;
}

export const NO_ROLE: ServiceRole = {
  health: 'running',
  isRoundRobin: false,
  isLabelled: false,
  sinceMs: 0,
};

export interface EndpointValue {
  /** RFC 7432 MAC mobility: the highest sequence is the current location. */
  readonly mobility: number;
  /** Canonical text. */
  readonly ips: readonly string[];
  /** One for each of `ips`; undefined in records of hosts that don't support claims. */
  readonly claims?: readonly IpClaim[];
  readonly flags: number;
  /** A short name for display; may be empty. */
  readonly name: string;
  /** Its other DNS names, in lower case. Written only together with `claims`. */
  readonly aliases?: readonly string[];
  /** The number of records with further aliases. Written only together with `claims`. */
  readonly aliasRecords?: number;
  /** Written only together with `claims`. */
  readonly ports?: readonly PublishedPorts[];
  /** Undefined: NO_ROLE. Written only together with `claims`. */
  readonly role?: ServiceRole;
  /** Identifies the container's description, in hex. Written only together with `claims`. */
  readonly digest?: string | undefined;
  /** The wall-clock time at which the container got the interface. Written only together with `claims`. */
  readonly startedMs?: number | undefined;
}

/** The flag of an endpoint that claims a floating address. */
export const ENDPOINT_FLOATING = 1;
/** A MAC with more addresses is a scanner or a router, not an endpoint. */
export const ENDPOINT_IPS_MAX = 16;
export const ENDPOINT_NAME_MAX_BYTES = 64;
/** The limit for the endpoint record itself. aliases.ts holds the rest. */
export const ENDPOINT_ALIASES_MAX = 32;
/**
 * The limit for all aliases in the record, each with a length byte. It leaves room for the maximum number of
 * addresses.
 */
export const ENDPOINT_ALIASES_MAX_BYTES = 512;
/** A run of consecutive ports counts as one entry. */
export const ENDPOINT_PORTS_MAX = 16;
export const DIGEST_BYTES = 16;
const PORT_MAX = 0xffff;
const HEALTH_BITS = 7;
const ROUND_ROBIN = 8;
const LABELLED = 16;
const PREFERS_SAME_HOST = 32;
const WANTS_VIP = 64;
export const MOBILITY_MAX = 0xffff_ffff;
/** The year 10889. Limited, so that a claim can always be superseded by a later one. */
export const SINCE_MAX_MS = 2 ** 48;

/** Throws RangeError for values that the format can't represent. */
export function encodeEndpoint(value: EndpointValue): Uint8Array {
  if (value.ips.length > ENDPOINT_IPS_MAX) throw new RangeError('too many IPs on one endpoint');
  if (value.mobility > MOBILITY_MAX) throw new RangeError('mobility sequence exhausted');
  const out = new ByteWriter(32).varint(value.mobility).u8(value.ips.length);
  for (const ip of value.ips) {
    const bytes = ipToBytes(ip);
    if (bytes === undefined) throw new RangeError(`not an IP address: ${ip}`);
    out.u8(bytes.length).raw(bytes);
  }
  out.u8(value.flags).text(value.name);
  for (const { sinceMs, isAssigned } of value.claims ?? []) out.varint(2 * sinceMs + Number(isAssigned));
  const { aliases = [], ports = [], role = NO_ROLE, aliasRecords = 0, digest, startedMs } = value;
  const hasTail = aliasRecords > 0 || digest !== undefined || startedMs !== undefined;
  const hasRole = !isSameRole(role, NO_ROLE) || hasTail;
  if (value.claims === undefined || (aliases.length + ports.length === 0 && !hasRole)) return out.finish();
  out.u8(aliases.length);
  for (const alias of aliases) out.text(alias);
  if (ports.length === 0 && !hasRole) return out.finish();
  out.u8(ports.length);
  for (const { protocol, hostPort, port, count, hostIp } of ports) {
    const address = (hostIp !== undefined && ipToBytes(hostIp)) || new Uint8Array(0);
    out.u8(protocol).varint(hostPort).varint(port).varint(count).bytes(address);
  }
  if (hasRole) writeRole(out, role);
  if (hasTail) out.varint(aliasRecords);
  if (digest !== undefined) out.raw(fromHex(digest));
  if (startedMs !== undefined) out.varint(startedMs);
  return out.finish();
}

/** Throws WireError. */
export function decodeEndpoint(bytes: Uint8Array): EndpointValue {
  const r = new ByteReader(bytes);
  const mobility = r.varint(MOBILITY_MAX);
  const count = r.u8();
  if (count > ENDPOINT_IPS_MAX) throw new WireError('too many IPs');
  const ips: string[] = [];
  for (let i = 0; i < count; i++) ips.push(readIp(r));
  const value = { mobility, ips, flags: r.u8(), name: r.text(ENDPOINT_NAME_MAX_BYTES) };
  if (r.left === 0) return value;
  const claims = ips.map((): IpClaim => {
    const claim = r.varint(2 * SINCE_MAX_MS + 1);
    return { sinceMs: Math.floor(claim / 2), isAssigned: claim % 2 === 1 };
  });
  if (r.left === 0) return { ...value, claims };
  const aliasCount = r.u8();
  if (aliasCount > ENDPOINT_ALIASES_MAX) throw new WireError('too many aliases');
  const aliases = Array.from({ length: aliasCount }, () => r.text(ENDPOINT_NAME_MAX_BYTES));
  if (r.left === 0) return { ...value, claims, aliases };
  const portsCount = r.u8();
  if (portsCount > ENDPOINT_PORTS_MAX) throw new WireError('too many published ports');
  const ports = Array.from({ length: portsCount }, () => readPorts(r));
  if (r.left === 0) return { ...value, claims, aliases, ports };
  const role = readRole(r);
  const aliasRecords = r.left > 0 && { aliasRecords: r.varint() };
  const digest = r.left >= DIGEST_BYTES && { digest: toHex(r.take(DIGEST_BYTES)) };
  const started = r.left > 0 && { startedMs: r.varint(SINCE_MAX_MS) };
  return { ...value, claims, aliases, ports, role, ...aliasRecords, ...digest, ...started };
}

function writeRole(out: ByteWriter, role: ServiceRole): void {
  const { health, isRoundRobin, isLabelled, prefersSameHost, wantsVip, sinceMs } = role;
  const flags =
    (isRoundRobin ? ROUND_ROBIN : 0) |
    (isLabelled ? LABELLED : 0) |
    (prefersSameHost ? PREFERS_SAME_HOST : 0) |
    (wantsVip ? WANTS_VIP : 0);
  out.u8(HEALTH.indexOf(health) | flags).varint(sinceMs);
}

function readRole(r: ByteReader): ServiceRole {
  const flags = r.u8();
  return {
    // Later versions may define further health states.
    health: HEALTH[flags & HEALTH_BITS] ?? 'running',
    isRoundRobin: (flags & ROUND_ROBIN) !== 0,
    isLabelled: (flags & LABELLED) !== 0,
    ...((flags & PREFERS_SAME_HOST) !== 0 && { prefersSameHost: true }),
    ...((flags & WANTS_VIP) !== 0 && { wantsVip: true }),
    sinceMs: r.varint(SINCE_MAX_MS),
  };
}

export function isSameRole(a: ServiceRole, b: ServiceRole): boolean {
  return (
    a.health === b.health &&
    a.isRoundRobin === b.isRoundRobin &&
    a.isLabelled === b.isLabelled &&
    a.prefersSameHost === b.prefersSameHost &&
    a.wantsVip === b.wantsVip &&
    a.sinceMs === b.sinceMs
  );
}

function readPorts(r: ByteReader): PublishedPorts {
  const [protocol, hostPort, port, count] = [
    r.u8(),
    r.varint(PORT_MAX),
    r.varint(PORT_MAX),
    r.varint(PORT_MAX),
  ];
  const ports = { protocol, hostPort, port, count };
  const address = r.bytes(16);
  if (address.length === 0) return ports;
  const hostIp = bytesToIp(address);
  if (hostIp === undefined) throw new WireError('an IP address has 4 or 16 bytes');
  return { ...ports, hostIp };
}

/** The aliases that fit a record, without duplicates, in lower case. */
export function fittingAliases(aliases: readonly string[]): readonly string[] {
  const fitting: string[] = [];
  let room = ENDPOINT_ALIASES_MAX_BYTES;
  for (const alias of new Set(aliases.map((each) => each.toLowerCase()))) {
    const size = encodeText(alias).length;
    if (size === 0 || size > ENDPOINT_NAME_MAX_BYTES || size >= room) continue;
    if (fitting.length === ENDPOINT_ALIASES_MAX) break;
    room -= 1 + size;
    fitting.push(alias);
  }
  return fitting;
}

/** Only the mobility sequence; undefined if the value is malformed. */
export function mobilityOf(bytes: Uint8Array): number | undefined {
  try {
    return decodeEndpoint(bytes).mobility;
  } catch {
    return undefined;
  }
}
