/**
 * Addresses among real daemons (5.2; T8, 1.4, 3.33): disjoint ranges, kept over restarts, taken over from a
 * dead host.
 */
import { readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { ApiClient } from '../../agent/platform/api/client.ts';
import { CUT_OFF, hostDown } from '../../agent/platform/base/findings/causes.ts';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { doctorApi } from '../../agent/inspect/doctor/api.ts';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { intersect, parseBlock, total } from '../../proto/ipam/block.ts';
import type { Block } from '../../proto/ipam/block.ts';
import type { NetworkRanges } from '../../agent/overlay/ipam/schemas.ts';
import { allKnown, metricsOf, startCluster } from './cluster.ts';
import { netnsTest } from './guard.ts';

// The machine may be busy: tap's own limit of 30 s is for a quiet one.
tap.setTimeout(600_000);

const RANGE = /^docker network create -d macvlan .*--ip-range (\S+) overlay\n$/;

/** Asked for until there is one: the answer waits some seconds for it, and the others may be slower. */
async function dockerRange(daemon: Daemon): Promise<string> {
  return until(`${daemon.host.name} has a range`, 30_000, async () => {
    const { status, stdout } = await daemon.client('docker-command', 'overlay');
    return status === 0 && (RANGE.exec(stdout)?.[1] ?? `no range in ${stdout}`);
  });
}

async function rangesOf(daemon: Daemon): Promise<NetworkRanges['ranges']> {
  const [overlay] = await daemon.json<NetworkRanges[]>('networks', 'ranges', 'overlay');
  return overlay!.ranges;
}

const blocks = (cidrs: readonly string[]): Block[] => cidrs.map((cidr) => parseBlock(cidr)!.block);

/** Edits the files of a stopped host, as if it had been down for longer than its lease. */
function expireLeases(directory: string): void {
  for (const file of readdirSync(directory).map((name) => join(directory, name)))
    writeFileSync(file, readFileSync(file, 'utf8').replace(/"untilMs":\d+/, '"untilMs":1'));
}

function expectDisjoint(t: Test, lists: readonly (readonly string[])[], what: string): void {
  for (const [i, a] of lists.entries())
    for (const b of lists.slice(i + 1)) t.strictSame(intersect(blocks(a), blocks(b)), [], what);
}

netnsTest('every host has its own addresses, also after restarts and deaths', [], async (t) => {
  const cluster = await startCluster(t, { hosts: 3 });
  const { daemons } = cluster;
  const { hosts } = cluster.testbed;
  const given = await Promise.all(daemons.map((daemon) => dockerRange(daemon)));
  expectDisjoint(
    t,
    given.map((cidr) => [cidr]),
    'what Docker hands out is disjoint',
  );
  for (const cidr of given) t.equal(total(blocks([cidr])), 256n, cidr);

  let shown: NetworkRanges['ranges'] = [];
  await until('all hosts have ranges, a copy elsewhere, and nothing under way', 20_000, async () => {
    shown = await rangesOf(daemons[0]!);
    return (
      shown.length === 3 &&
      shown.flatMap(({ docker }) => docker).length === 3 &&
      shown.every(({ guardians, moving }) => guardians.length > 0 && moving.length === 0)
    );
  });
  expectDisjoint(
    t,
    shown.map(({ cidrs }) => cidrs),
    'ranges are disjoint',
  );
  t.equal(total(shown.flatMap(({ cidrs }) => blocks(cidrs))), 65_536n, 'and are the whole subnet together');
  t.strictSame(shown.flatMap(({ docker }) => docker).sort(), [...given].sort(), 'Docker’s part is marked');

  // kill -9 and back with its disk; then without: only the copy at another host knows what it had.
  const restart = async (index: number, keepsDisk: boolean): Promise<void> => {
    await daemons[index]!.stop('SIGKILL');
    if (!keepsDisk) rmSync(join(hosts[index]!.scratch, 'state', 'ranges'), { recursive: true });
    const daemon = hosts[index]!.startDaemon({ join: hosts.filter((_, i) => i !== index) });
    daemons[index] = daemon;
    await allKnown(daemon, 3);
    const again = await dockerRange(daemon);
    t.equal(again, given[index], `${hosts[index]!.name} keeps its range (disk: ${keepsDisk})`);
  };
  await restart(1, true);
  await restart(2, false);
  await restart(0, true);

  // A host that runs is not taken over; one that is dead is, by whoever keeps its copy.
  const backupHost = await until('the backup host of the third is known', 20_000, async () => {
    return (await rangesOf(daemons[0]!)).find(({ host }) => host === hosts[2]!.name)?.guardians[0];
  });
  const keeper = daemons.find(({ host }) => host.name === backupHost)!;
  const other = daemons.find(({ host }) => host !== keeper.host && host !== hosts[2])!;
  t.match(await keeper.client('networks', 'reclaim', hosts[2]!.name), {
    status: 1,
    stderr: /Stop overlayd there/,
  });
  await daemons[2]!.stop('SIGKILL');
  await until('it may be taken over', 60_000, async () => {
    return (await keeper.client('networks', 'reclaim', hosts[2]!.name)).status === 0;
  });
  t.match(await other.client('networks', 'reclaim', 'nobody'), { status: 5, stderr: /has no addresses/ });
  t.match(keeper.log(), /taking over the addresses of a host that is gone/);
  await until('the others see whose they are', 10_000, async () => {
    const ranges = await rangesOf(other);
    const whole = total(ranges.flatMap(({ cidrs }) => blocks(cidrs)));
    return ranges.every(({ host }) => host !== hosts[2]!.name) && whole === 65_536n;
  });

  // It comes back and learns of it before it hands out anything: another range, of what is free now.
  daemons[2] = hosts[2]!.startDaemon({ join: [keeper.host] });
  await allKnown(daemons[2], 3);
  await dockerRange(daemons[2]);
  t.match(daemons[2].log(), /the addresses of this host were taken over while it was unreachable/);
  await until('all is disjoint again', 10_000, async () => {
    const ranges = await rangesOf(other);
    return ranges.length === 3 && total(ranges.flatMap(({ cidrs }) => blocks(cidrs))) === 65_536n;
  });
  t.match(await metricsOf(other), /overlayd_addresses_free\{network="overlay"\} [1-9]/);
});

netnsTest('of two hosts the founder is gone for good: an operator’s word', [], async (t) => {
  const cluster = await startCluster(t, { hosts: 2 });
  const { hosts } = cluster.testbed;
  const given = await Promise.all(cluster.daemons.map((daemon) => dockerRange(daemon)));
  // Of hosts that have it in their configuration the first by name founds a pool.
  const [gone, left] = [0, 1];
  t.match(cluster.daemons[left]!.log(), /received address ranges from another host/);
  await until('the founder has a copy of its own elsewhere', 20_000, async () => {
    const ranges = await rangesOf(cluster.daemons[left]!);
    return ranges.length === 2 && ranges.every(({ guardians }) => guardians.length > 0);
  });
  await Promise.all(cluster.daemons.map((daemon) => daemon.stop('SIGKILL')));
  const start = async (...args: string[]): Promise<Daemon> => {
    const started = hosts[left]!.startDaemon({ join: [hosts[gone]!], args });
    await until('it answers', 30_000, () => started.status().catch(() => undefined));
    return started;
  };
  const addressFindings = async (of: Daemon): Promise<Finding[]> =>
    (await new ApiClient(of.socket).ask(doctorApi.findings)).filter(({ check }) => check === 'addresses');
  const resumed = await start();
  t.equal(await dockerRange(resumed), given[left], 'within its lease it allocates without the other host');
  t.same(await addressFindings(resumed), []);
  await resumed.stop('SIGKILL');

  expireLeases(join(hosts[left]!.scratch, 'state', 'ranges'));
  const daemon = await start();
  const refused = await daemon.client('docker-command', 'overlay');
  t.match(refused, { status: 1, stderr: /may have been taken over by .*networks reclaim/s });
  t.match(await addressFindings(daemon), [
    { severity: 'error', what: /no valid lease/, possibleCauses: [...CUT_OFF, hostDown('h1')] },
  ]);
  await until('its word is taken', 60_000, async () => {
    return (await daemon.client('networks', 'reclaim', hosts[gone]!.name)).status === 0;
  });
  t.equal(await dockerRange(daemon), given[left], 'it keeps what it had');
  t.same(await addressFindings(daemon), [], 'the finding is gone');

  rmSync(join(hosts[gone]!.scratch, 'state', 'ranges'), { recursive: true });
  const fresh = hosts[gone]!.startDaemon({ join: [hosts[left]!] });
  await allKnown(fresh, 2);
  const again = await dockerRange(fresh);
  expectDisjoint(t, [[again], [given[left]!]], 'and the new one gets something of it');
});
