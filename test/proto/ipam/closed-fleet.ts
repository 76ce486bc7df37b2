/** Small closed clusters around one pool, in which nothing fails unless the test says so. */
import type { Role } from '../../../proto/ipam/allocation.ts';
import { parseBlock, total } from '../../../proto/ipam/block.ts';
import { testSeed } from '../../seed.ts';
import type { RangeHost } from '../../sim/range-cluster.ts';
import { RangeFleet } from '../../sim/range-fleet.ts';

export const sizeOf = (host: RangeHost): number => Number(total(host.disk!.saved.allocation.own));

/** Hosts h1, h2 and so on, of which the first creates the pool. */
export function fleetOf(roles: readonly Role[], subnet = '10.42.0.0/20') {
  const { block, family } = parseBlock(subnet)!;
  const fleet = new RangeFleet(testSeed(), { subnet: block, family });
  const hosts = roles.map((role, i) => fleet.admit(`h${i + 1}`, role, fleet.hosts[0]));
  fleet.settle();
  return { fleet, hosts: hosts as [RangeHost, RangeHost, RangeHost, RangeHost, ...RangeHost[]] };
}

export function use(fleet: RangeFleet, hosts: readonly RangeHost[]): void {
  for (const host of hosts)
    if (!fleet.startContainers(host, 1)) throw new Error(`${host.name} gets no address`);
  wait(fleet);
}

export function wait(fleet: RangeFleet, ms = 20_000): void {
  for (let i = 0; i < 4; i++) fleet.settle(ms / 4);
}

/** Drops the packets in one direction, and no others. Both hosts still count as alive. */
export function dropPackets(fleet: RangeFleet, from: RangeHost, to: RangeHost): void {
  fleet.reach = (a, b) => a !== from.name || b !== to.name;
}

export function restart(fleet: RangeFleet, host: RangeHost): void {
  fleet.crash(host, true);
  fleet.start(host);
}

/** Starts a host from an earlier copy of its disk. */
export function restoreDisk(fleet: RangeFleet, host: RangeHost, backup: RangeHost['disk']): void {
  fleet.crash(host, true);
  host.disk = backup;
  // The simulation must not stop at the moment in which only one of the hosts knows the other's record.
  fleet.check = () => undefined;
  fleet.start(host);
  fleet.settle();
}
