/**
 * The pools of open and keyring clusters, whose hosts know different members. Besides the faults of
 * range-faults.ts, hosts lose their pins, are renamed, reinstalled and forgotten, and stay away for long.
 */
import t from 'tap';
import { parseBlock } from '../../proto/ipam/block.ts';
import { testSeed } from '../seed.ts';
import { IS_SOAK } from '../soak.ts';
import { PinnedFleet } from './pinned-fleet.ts';
import type { RangeHost } from './range-cluster.ts';
import { HOSTS_MAX, STEPS, faultOrWork, loseFile, pick, playHistory, seeded } from './range-faults.ts';

t.setTimeout(1_800_000);
const RUNS = IS_SOAK ? 5_000 : 150;
const MONTH_MS = 30 * 86_400_000;

/**
 * Whether `by` knows each host that the other host knows, or its removal. Otherwise the removal would lose a
 * change that `by` has never received, which is an exception to the promises.
 */
function knowsAsMuch(fleet: PinnedFleet, by: RangeHost, host: RangeHost): boolean {
  const known = new Set(fleet.keysOn(by).values());
  return [...fleet.keysOn(host).values()].every((key) => known.has(key) || fleet.knowsRemoval(by, key));
}

function changeHosts(fleet: PinnedFleet, name: string, formerKeys: RangeHost[]): void {
  const [by, host] = [pick(fleet, fleet.members), pick(fleet, fleet.members)];
  const removed = fleet.hosts.find((each) => !fleet.members.includes(each));
  const hasPool = by.pool?.view.hasAllocation === true;
  const mayRemove = hasPool && host !== by && fleet.members.length > 2 && knowsAsMuch(fleet, by, host);
  const roll = fleet.dice(10);

  if (roll < 3 && fleet.hosts.length < HOSTS_MAX) fleet.install(name);
  else if (roll === 3 && removed !== undefined) fleet.discard(removed);
  else if (roll === 4) fleet.rename(host, name);
  else if (roll === 5) {
    fleet.crash(host, true);
    fleet.losePins(host);
  } else if (roll === 6 && mayRemove) {
    fleet.reinstall(host);
    formerKeys.push(host);
  } else if (roll === 7) {
    const former = formerKeys.find((each) => fleet.keysOn(by).get(each.name) === each.key);
    if (former !== undefined && by.pool !== undefined && knowsAsMuch(fleet, by, former))
      fleet.remove(former, by, true);
  } else if (mayRemove) fleet.remove(host, by);
}

function play(fleet: PinnedFleet): void {
  const losesFiles = fleet.dice(4) === 0;
  const formerKeys: RangeHost[] = [];
  for (const name of ['h0', 'h1', 'h2']) fleet.install(name);
  fleet.settle();
  fleet.isStale = true;

  for (let step = 0; step < STEPS; step++) {
    faultOrWork(fleet);
    fleet.savePins(pick(fleet, fleet.hosts));
    if (fleet.dice(3) === 0) changeHosts(fleet, `n${step}`, formerKeys);
    if (fleet.dice(30) === 0) fleet.now += MONTH_MS;
    if (losesFiles && fleet.dice(20) === 0) {
      const host = pick(fleet, fleet.hosts);
      fleet.savePins(host);
      if (host.pool !== undefined) loseFile(fleet, host);
    }
    fleet.checkDisks();
  }
}

seeded('no address has two owners, and none is lost', RUNS, ['freed'], { fleet: PinnedFleet, play });

void t.test('a new host that has seen only a removed host does not free the subnet', async (test) => {
  const playWith = (settings: Partial<PinnedFleet>): unknown =>
    playHistory(467_711_744, { fleet: PinnedFleet, play: (fleet) => play(Object.assign(fleet, settings)) });
  test.doesNotThrow(() => playWith({}));
  test.throws(() => playWith({ recallsSigners: false }), /both own/, 'the pin of the signer is needed');
});

/** Hosts a and b with a container each. */
function pair(settings: Partial<PinnedFleet>): [PinnedFleet, RangeHost, RangeHost] {
  const fleet = new PinnedFleet(testSeed(), { subnet: parseBlock('10.9.0.0/24')!.block });
  Object.assign(fleet, settings);
  const hosts = [fleet.install('a'), fleet.install('b')] as const;
  fleet.settle();
  for (const host of hosts) fleet.startContainers(host, 1);
  wait(fleet);
  return [fleet, ...hosts];
}

function wait(fleet: PinnedFleet): void {
  for (let i = 0; i < 8; i++) fleet.settle(10_000);
}

/** Host b stays away while a is replaced by a host that has never seen b. */
function replaceWitness(settings: Partial<PinnedFleet> = {}): [PinnedFleet, RangeHost, RangeHost] {
  const [fleet, a, b] = pair(settings);
  fleet.crash(b, true);
  fleet.crash(a, true);
  fleet.now += MONTH_MS;
  fleet.start(a);
  const c = fleet.install('c');
  wait(fleet);
  fleet.remove(a, c);
  fleet.discard(a);
  wait(fleet);
  return [fleet, b, c];
}

void t.test(
  'an absent host keeps its ranges after all hosts that have seen it are replaced',
  async (test) => {
    const [fleet, b, c] = replaceWitness();
    test.doesNotThrow(() => fleet.checkDisks());
    fleet.remove(b, c);
    wait(fleet);
    test.equal(fleet.unowned, 0n, 'its removal frees them');

    const [unannounced] = replaceWitness({ announcesAbsentHosts: false });
    test.throws(() => unannounced.checkDisks(), /two disks own an address/, 'the announcements are needed');
  },
);

void t.test('a host that has lost its pins takes no ranges from an absent host', async (test) => {
  const restartWithoutPins = (settings: Partial<PinnedFleet>): void => {
    const [fleet, a, b] = pair(settings);
    for (const host of [a, b]) fleet.crash(host, true);
    fleet.losePins(a);
    fleet.start(a);
    wait(fleet);
    fleet.checkDisks();
  };
  test.doesNotThrow(() => restartWithoutPins({}));
  test.throws(() => restartWithoutPins({ recallsRangeFile: false }), /two disks own an address/);
});

void t.test('a renamed host keeps its ranges, and its former name delays no census', async (test) => {
  const [fleet, a, b] = pair({});
  const c = fleet.install('c');
  wait(fleet);
  const { own } = b.disk!.saved.allocation;
  const renamed = fleet.rename(b, 'renamed');
  fleet.remove(c, a);
  fleet.discard(c);
  wait(fleet);
  test.equal(fleet.unowned, 0n);
  for (const { base } of own) test.strictSame(fleet.ownedBy(base), [renamed.name]);
});

void t.test('a reinstalled host gets addresses when its former key is forgotten', async (test) => {
  const [fleet, a, b] = pair({});
  const reinstalled = fleet.reinstall(b);
  wait(fleet);
  test.notOk(fleet.startContainers(reinstalled, 1));
  test.not(fleet.unowned, 0n, 'the former key keeps its ranges');
  fleet.remove(b, a, true);
  wait(fleet);
  test.ok(fleet.startContainers(reinstalled, 1));
  test.equal(fleet.unowned, 0n);
});
