/** The addresses and ports at which other hosts of the cluster accept gossip and data. */
import type { Address } from '../../../../proto/env.ts';
import type { Member } from '../../../../proto/swim/interface.ts';
import { announcedFastPathPort, decodeMeta } from '../../../../proto/swim/meta.ts';
import { PROTOCOL_NUMBERS } from '../../../platform/base/ip-protocols.ts';
import { canonicalIp } from '../../../platform/config/address.ts';
import type { RunConfig } from '../../../platform/config/run-config.ts';

/**
 * How long a port stays closed after its host was last known. It covers a restart of that host's daemon, and
 * of this one.
 */
const HOLD_MS = 300_000;

/** `IP PROTOCOL PORT`, with a canonical address and the protocol's number. */
export type PortKey = string;

export function portKey(ip: string, protocol: number, port: number): PortKey {
  return `${ip} ${protocol} ${port}`;
}

/**
 * Returns the gossip, data and fast path ports of all other hosts. `absent` lists the gossip addresses of
 * hosts that may be down. Their data port, like that of a seed, is assumed to be the same as this host's. A
 * member behind 1:1 NAT is listed with both addresses.
 *
 * A host opens its fast path port before it can announce it. The port with the number of this host's own is
 * therefore listed for every host, whatever the modes of the two hosts are.
 */
export function clusterPorts(
  members: readonly Pick<Member, 'addr' | 'meta'>[],
  absent: readonly Address[],
  {
    join,
    staticPeers,
    dataPort,
    fastPathPort,
  }: Pick<RunConfig, 'join' | 'staticPeers' | 'dataPort' | 'fastPathPort'>,
): Set<PortKey> {
  const ports = new Set<PortKey>();
  const addData = ({ ip, port }: Address): void => void ports.add(portKey(ip, PROTOCOL_NUMBERS.udp, port));
  const addGossip = ({ ip, port }: Address): void =>
    void ports.add(portKey(ip, PROTOCOL_NUMBERS.udp, port)).add(portKey(ip, PROTOCOL_NUMBERS.tcp, port));
  for (const { addr, meta } of members) {
    const { vtep, localIp = addr.ip } = decodeMeta(meta) ?? {};
    for (const ip of [addr.ip, localIp]) addGossip({ ip, port: addr.port });
    if (vtep === undefined) continue;
    for (const port of [vtep.port, fastPathPort, announcedFastPathPort(meta) ?? fastPathPort])
      for (const ip of [vtep.ip, vtep.ip === addr.ip ? localIp : vtep.ip]) addData({ ip, port });
  }
  const seeds = join.flatMap(({ host, port }) => {
    const ip = canonicalIp(host);
    return ip === undefined ? [] : { ip, port };
  });
  const present = new Set(members.map(({ addr }) => addr.ip));
  for (const address of [...absent, ...seeds].filter(({ ip }) => !present.has(ip))) {
    addGossip(address);
    for (const port of [dataPort, fastPathPort]) addData({ ip: address.ip, port });
  }
  for (const { ip } of staticPeers) addData({ ip, port: dataPort });
  return ports;
}

/** Keeps each port blocked for five minutes after it has disappeared from the list. */
export class HeldPorts {
  /** The time at which each port disappeared; undefined while it is listed. */
  readonly #goneMs: Map<PortKey, number | undefined>;

  /** `inherited` lists the ports that an earlier run has blocked. */
  constructor(inherited: Iterable<PortKey>) {
    this.#goneMs = new Map(Array.from(inherited, (key) => [key, undefined]));
  }

  list(ports: Iterable<PortKey>): void {
    for (const key of ports) this.#goneMs.set(key, undefined);
  }

  /** Returns the listed ports and the held ones. */
  update(nowMs: number, listed: ReadonlySet<PortKey>): Set<PortKey> {
    this.list(listed);
    for (const [key, goneMs] of this.#goneMs) {
      if (listed.has(key)) continue;
      if (goneMs === undefined) this.#goneMs.set(key, nowMs);
      else if (nowMs - goneMs >= HOLD_MS) this.#goneMs.delete(key);
    }
    return new Set(this.#goneMs.keys());
  }
}
