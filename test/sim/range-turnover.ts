/**
 * A fleet of 20 replaces its hosts for a long time, with partitions, restarts and an absent member. The long
 * versions are in test/soak/. They replace fewer Nodes, whose censuses take longer to simulate.
 */
import t from 'tap';
import { parseBlock, total } from '../../proto/ipam/block.ts';
import { testSeed } from '../seed.ts';
import type { RangeHost } from './range-cluster.ts';
import { RangeFleet } from './range-fleet.ts';

t.setTimeout(3_600_000);
const VMS = 20;
const CONTAINERS_MAX = 40;

export const FLEETS = {
  oldestFirst: { role: 'ephemeral', permanent: 3, order: 'oldest first', subnet: '10.42.0.0/20' },
  random: { role: 'ephemeral', permanent: 3, order: 'at random', subnet: 'fd00:42::/64' },
  nodesOldestFirst: { role: 'node', permanent: 0, order: 'oldest first', subnet: '10.244.0.0/16' },
  nodesRandom: { role: 'node', permanent: 0, order: 'at random', subnet: '10.244.0.0/16' },
} as const;
type FleetKind = (typeof FLEETS)[keyof typeof FLEETS];

/** The bytes that all hosts have stored about ranges, without the addresses of their containers. */
function storedBytes({ members }: RangeFleet): number {
  const plain = (_: string, part: unknown): unknown =>
    typeof part === 'bigint' ? String(part) : part instanceof Map ? [...part] : part;
  return members.reduce((sum, { disk }) => sum + JSON.stringify(disk?.saved ?? '', plain).length, 0);
}

export function testRangeTurnover({ role, permanent, order, subnet }: FleetKind, replacements: number): void {
  void t.test(`a fleet of ${role} hosts in ${subnet} replaces them ${order}`, async (test) => {
    const seed = testSeed();
    const absentFor = Math.min(500, replacements / 4);
    const { block, family } = parseBlock(subnet)!;
    const fleet = new RangeFleet(seed, { subnet: block, family });
    Object.assign(fleet, { isBatched: true, delayMs: 2 });
    const vms: RangeHost[] = [];
    let absent: RangeHost | undefined;
    const present = (): RangeHost[] => fleet.members.filter((host) => host !== absent);
    const any = (hosts: readonly RangeHost[]): RangeHost => hosts[fleet.dice(hosts.length)]!;
    const addVm = (index: number): void => {
      // Names of 30 characters, which come back like those that are derived from addresses.
      const used = new Set(fleet.hosts.map(({ name }) => name));
      const nameOf = (number: number): string =>
        `ip-10-0-${String(number).padStart(4, '0')}.compute.internal.x`;
      let number = order === 'at random' ? fleet.dice(64) : index % 5_000;
      while (used.has(nameOf(number))) number++;
      const vm = fleet.admit(nameOf(number), role, fleet.members.length > 0 ? any(present()) : undefined);
      vms.push(vm);
      fleet.settle(100);
      if (!fleet.startContainers(vm, 1 + fleet.dice(CONTAINERS_MAX)))
        throw new Error(`seed ${seed}: VM ${index} gets no address\n${fleet.describe()}`);
    };
    for (let i = 0; i < permanent; i++) fleet.admit(`p${i}`, 'permanent', fleet.hosts[0]);
    for (let i = 0; i < VMS; i++) addVm(i);
    for (let i = 0; i < 3; i++) fleet.settle(4_000);

    const peaks = { first: 0, later: 0, absence: 0 };
    for (let index = 0; index < replacements; index++) {
      const candidates = vms.filter((host) => host !== absent);
      const leaving = order === 'at random' ? any(candidates) : candidates[0]!;
      vms.splice(vms.indexOf(leaving), 1);
      const isSplit = fleet.dice(25) === 0;
      // The leaving host keeps running on the other side, and its neighbours there keep asking it.
      const apart = isSplit ? [leaving, ...present().filter(() => fleet.dice(4) === 0)] : [];
      if (isSplit) {
        fleet.partition((host) => Number(apart.includes(host)));
        fleet.settle(100);
        for (const host of apart) fleet.take(host, leaving.disk?.saved.allocation.own.at(-1)?.base);
      } else fleet.crash(leaving, true);
      fleet.remove(leaving, present().find((host) => host !== leaving && !apart.includes(host)) ?? any(vms));
      fleet.settle(isSplit ? 5_000 : 100);
      for (const host of apart) host.pool?.stopAsking();
      fleet.partition(() => 0);
      fleet.discard(leaving);
      if (fleet.dice(10) === 0) {
        const restarted = any(present());
        fleet.crash(restarted, true);
        fleet.start(restarted);
      }
      fleet.settle(100);
      fleet.run(8_000);
      addVm(VMS + index);

      // A Node that is down for so long would be deleted, so only a permanent host stays away.
      if (index === replacements / 2 && permanent > 0) fleet.crash((absent = fleet.hosts[0]!), true);
      if (index === replacements / 2 + absentFor && absent !== undefined) {
        fleet.start(absent);
        absent = undefined;
        fleet.settle(100);
      }
      fleet.checkDisks();
      // A backup host whose record is full keeps replicas until a census, which waits for the absent member.
      const sinceAbsence = index - replacements / 2;
      const isAbsence = permanent > 0 && sinceAbsence >= 0 && sinceAbsence <= 1.1 * absentFor;
      const phase = isAbsence ? 'absence' : index < replacements / 10 ? 'first' : 'later';
      peaks[phase] = Math.max(peaks[phase], storedBytes(fleet));
    }

    for (let i = 0; i < 4; i++) fleet.settle(20_000);
    test.equal(fleet.unowned, 0n, 'a final census leaves no address without an owner');
    test.ok(
      peaks.later <= 2 * peaks.first,
      `the stored state peaks at ${peaks.first} bytes at first, and at ${peaks.later} later`,
    );
    test.ok(peaks.absence <= 4 * peaks.first, `it peaks at ${peaks.absence} bytes while a member is absent`);
    test.notOk(fleet.events.has('yielded'), 'no member had to give up a block that another one owned');
    if (role === 'ephemeral' && family === 4) {
      const largest = Math.max(...vms.map(({ disk }) => Number(total(disk!.saved.allocation.own))));
      test.ok(largest <= 512, `the largest VM has ${largest} addresses`);
    }
  });
}
