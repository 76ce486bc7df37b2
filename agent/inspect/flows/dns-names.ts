/**
 * The DNS names of a flow's receiver. A packet does not show the name that its sender has looked up, so a
 * flow gets the latest name of its address, and lists the others.
 */
import { DNS_PORT } from '../../../proto/names/message.ts';
import type { VerdictRecord } from '../../datapath/dataplane/policy.ts';
import { isRunning } from '../../datapath/dataplane/supervisor/policy-tables.ts';
import type { Flow, FlowEnd } from './schemas.ts';

/** The most names of one container: in a suggestion, in its reached lines, and in its denied queries. */
export const DNS_NAMES_MAX = 64;
/** The most characters in the names of one line, which bounds the size of the log. */
const LINE_CHARACTERS_MAX = 2_048;
const CONNECTIONS_MAX = 16_384;

export function dnsNamesOf({ dnsName, otherDnsNames = [] }: FlowEnd): string[] {
  return dnsName === undefined ? [] : [dnsName, ...otherDnsNames];
}

/** The end with these names instead of its own. The first becomes its `dnsName`. */
export function withDnsNames(end: FlowEnd, names: readonly string[], hasMore = false): FlowEnd {
  const { dnsName: _, otherDnsNames: __, hasMoreDnsNames: ___, ...bare } = end;
  const all = [...new Set(names.slice(0, 2 * DNS_NAMES_MAX + 1))];
  let room = LINE_CHARACTERS_MAX;
  const kept = all.slice(0, DNS_NAMES_MAX).filter(({ length }) => (room -= length) >= 0);
  return {
    ...bare,
    ...(kept.length > 0 && { dnsName: kept[0] }),
    ...(kept.length > 1 && { otherDnsNames: kept.slice(1) }),
    ...((hasMore || kept.length < all.length) && { hasMoreDnsNames: true }),
  };
}

/**
 * The receiver of a denied query, or of all those for whose names the log has no room.
 */
export function deniedQueryEnd(dnsName: string | undefined): FlowEnd {
  const name = dnsName ?? '*';
  const names = dnsName === undefined ? { hasMoreDnsNames: true } : { dnsName };
  return { kind: 'unknown', name, service: name, addresses: [], ...names };
}

export function isDeniedQuery({ kind, network }: FlowEnd): boolean {
  return kind === 'unknown' && network === undefined;
}

/**
 * True for the queries that Docker's resolver has forwarded from inside a container. They end when the
 * container's `dns:` rules filter its queries, because the host then forwards those that remain.
 */
export function isDockerQuery({ from, to, port, verdict }: Flow): boolean {
  const isDocker = from.runtime === 'docker' || from.runtime === 'compose';
  const isUnnamed = to.network === undefined && to.dnsName === undefined;
  return isDocker && isUnnamed && port === DNS_PORT && verdict !== 'denied';
}

/** Keeps the later records of a connection under the name that its address had when it was opened. */
export class ConnectionNames {
  /** The oldest connection comes first. A connection without a name has an empty one. */
  readonly #names = new Map<string, string>();

  /** `end` is the receiver with the present names of its address. */
  apply(record: VerdictRecord, end: FlowEnd): FlowEnd {
    if (record.direction === 'in' || end.network !== undefined || record.verdict === 'denied') return end;
    // Sums and reports of activity lack the source port, and go by the latest connection on their path.
    const path = [record.port, record.protocol, record.destination, record.destinationPort].join();
    const connection = `${path} ${record.sourcePort}`;
    if (record.count > 0 && !isRunning(record)) {
      for (const key of [path, connection]) this.#remember(key, end.dnsName ?? '');
      return end;
    }
    const name = (record.sourcePort > 0 ? this.#names.get(connection) : undefined) ?? this.#names.get(path);
    if (name === undefined || name === (end.dnsName ?? '')) return end;
    return withDnsNames(
      end,
      name === '' ? [] : [name, ...dnsNamesOf(end)],
      name !== '' && end.hasMoreDnsNames,
    );
  }

  #remember(key: string, name: string): void {
    this.#names.delete(key);
    this.#names.set(key, name);
    if (this.#names.size <= CONNECTIONS_MAX) return;
    for (const oldest of [...this.#names.keys()].slice(0, CONNECTIONS_MAX / 4)) this.#names.delete(oldest);
  }
}
