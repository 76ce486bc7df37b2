/** Merges consecutive published ports into the ranges that endpoint records announce. */
import type { PublishedPorts } from '../../../proto/state/values/endpoint.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import type { PublishedPort } from './endpoint.ts';

export function publishedRanges(published: readonly PublishedPort[]): PublishedPorts[] {
  const ranges: (PublishedPorts & { count: number })[] = [];
  const ordered = published.toSorted((a, b) => a.hostPort - b.hostPort);
  for (const { protocol: name, hostIp, hostPort, port } of ordered) {
    const protocol = PROTOCOL_NUMBERS[name];
    const before = ranges.find(
      (range) =>
        range.protocol === protocol &&
        range.hostIp === hostIp &&
        range.hostPort + range.count === hostPort &&
        range.port + range.count === port,
    );
    if (before === undefined)
      ranges.push({ protocol, hostPort, port, count: 1, ...(hostIp !== undefined && { hostIp }) });
    else before.count++;
  }
  return ranges;
}
