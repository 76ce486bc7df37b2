/** Ports and port ranges of a host in Docker's syntax: `80`, `53/udp` or `8000-8010/tcp`. */

export interface HostPort {
  readonly protocol: 'tcp' | 'udp';
  readonly hostPort: number;
}

/** `hostPort` is the first of `count` consecutive ports. */
export interface PortRange extends HostPort {
  readonly count: number;
}

const RANGE = /^(\d{1,5})(?:-(\d{1,5}))?(?:\/(tcp|udp))?$/;

/** The protocol is TCP unless the text names one. Returns undefined for an invalid text. */
export function parsePortRange(text: string): PortRange | undefined {
  const [, first, last = first, protocol] = RANGE.exec(text) ?? [];
  const [hostPort, end] = [Number(first), Number(last)];
  if (!(hostPort >= 1 && hostPort <= end && end <= 65_535)) return undefined;
  return { protocol: protocol === 'udp' ? 'udp' : 'tcp', hostPort, count: end - hostPort + 1 };
}

/** `80`, or `8000-8010`. */
export function formatSpan(first: number, count: number): string {
  return count > 1 ? `${first}-${first + count - 1}` : `${first}`;
}

export function formatPortRange({ protocol, hostPort, count }: PortRange): string {
  return `${formatSpan(hostPort, count)}/${protocol}`;
}

export function portsOfRange({ protocol, hostPort, count }: PortRange): HostPort[] {
  return Array.from({ length: count }, (_, i) => ({ protocol, hostPort: hostPort + i }));
}

export function rangeContains(range: PortRange, { protocol, hostPort }: HostPort): boolean {
  return range.protocol === protocol && hostPort >= range.hostPort && hostPort < range.hostPort + range.count;
}

/** Merges consecutive and repeated ports, and formats the ranges in ascending order. */
export function formatPorts(ports: readonly HostPort[]): string[] {
  const ranges: (HostPort & { count: number })[] = [];
  const ordered = ports.toSorted((a, b) => a.protocol.localeCompare(b.protocol) || a.hostPort - b.hostPort);
  for (const { protocol, hostPort } of ordered) {
    const last = ranges.at(-1);
    if (last?.protocol === protocol && hostPort <= last.hostPort + last.count)
      last.count = hostPort - last.hostPort + 1;
    else ranges.push({ protocol, hostPort, count: 1 });
  }
  return ranges.map(formatPortRange);
}

/** Joins the mappings whose host ports and target ports are consecutive, and whose other fields are equal. */
export function joinedPorts<T extends { hostPort: number; port: number; count: number }>(
  all: readonly T[],
): T[] {
  const ranges: T[] = [];
  /** The range that each kind of port would continue. */
  const latest = new Map<string, T>();
  for (const each of all.toSorted((a, b) => a.hostPort - b.hostPort)) {
    const { hostPort, port, count, ...others } = each;
    const kind = JSON.stringify([hostPort - port, others]);
    const range = latest.get(kind);
    if (range !== undefined && range.hostPort + range.count === hostPort) range.count += count;
    else latest.set(kind, ranges[ranges.push({ ...each }) - 1]!);
  }
  return ranges;
}
