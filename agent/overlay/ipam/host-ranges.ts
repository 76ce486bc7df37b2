/** Lists the ranges of all hosts in a pool. */
import type { HostRange } from './interface.ts';
import type { NetworkPool } from './network-pool.ts';

export function* rangesOf(pool: NetworkPool, self: string, now: number): Generator<HostRange> {
  const { holding } = pool.pool;
  const text = (block: { base: bigint; bits: number }): string => pool.blockText(block);
  const records = [...holding.peers].flatMap(([name, { allocation }]) =>
    allocation ? [[name, allocation] as const] : [],
  );
  for (const [host, record] of [[self, holding.record()] as const, ...records]) {
    if (
      record.incarnation === 0 ||
      holding.newOwners.has(record.incarnation) ||
      holding.allocation.closed.includes(record.incarnation)
    )
      continue;
    const { own, docker, backupHosts, transfers } = record.allocation;
    const bits = host === self ? undefined : record.freeBits;
    yield {
      host,
      family: pool.family,
      cidrs: own.map(text),
      docker: docker.map(text),
      guardians: backupHosts.map(({ name }) => name),
      moving: transfers.map(({ block, to }) => ({ cidr: text(block), to })),
      free: bits === undefined ? String(pool.pool.free(now)) : bits < 0 ? '0' : `>=${1n << BigInt(bits)}`,
    };
  }
}
