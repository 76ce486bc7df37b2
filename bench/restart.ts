/**
 * Measures how long an encrypted network is silent while one of its two daemons restarts, for this build and
 * for another commit. The two clusters take turns. Needs root.
 *
 *   node build/bench/restart.js [--rounds N] [--against COMMIT]
 */
import { parseArgs } from 'node:util';
import type { Daemon, Host } from '../agent/demo/hosts.ts';
import { sleep, until } from '../agent/demo/process.ts';
import { Testbed } from '../agent/demo/testbed.ts';
import { attachmentsApi } from '../agent/runtimes/attachments/api.ts';
import { addressOf } from '../proto/prefix.ts';
import { WAIT_MS, apiOf, command, invite, startAlone } from '../test/netns/tokens.ts';
import { buildRelease } from '../test/released/build.ts';
import { median } from './harness/statistics.ts';
import { MAIN } from './peers/overlayd.ts';

const ARGS = ['--fast-path', 'on', '--podman-socket', 'none'];
/** A second interruption within this time after the first reply is counted too. */
const SETTLE_MS = 2_000;
/** A longer pause between two replies is silence. */
const GAP_MS = 100;
const PHASES = ['silence', 'SIGTERM to exit', 'exit to "is up"', 'exit to reply'] as const;

/** Milliseconds, in the order of PHASES. */
type Sample = readonly number[];

const { values } = parseArgs({
  options: { rounds: { type: 'string', default: '9' }, against: { type: 'string' } },
});
const testbed = new Testbed();

async function attach(daemon: Daemon): Promise<{ netns: string; ip: string }> {
  const netns = `/run/netns/${testbed.addNamespace(`${daemon.host.name}-guest`)}`;
  await until(
    'a namespace is attached',
    WAIT_MS,
    async () => (await daemon.client('attach', 'blue', '--netns', netns)).status === 0,
  );
  const [attachment] = await apiOf(daemon).ask(attachmentsApi.list);
  return { netns, ip: addressOf(attachment!.addresses[0]!.cidr) };
}

/** Forms a cluster, and returns the function that measures one restart. */
async function prepare(program: string): Promise<() => Promise<Sample>> {
  const start = (host: Host, ...more: string[]): Promise<Daemon> =>
    startAlone([], host, [...ARGS, ...more], { program });
  const first = await start(testbed.addHost(), '--init');
  let second = await start(testbed.addHost());
  await command(second.host, ['join', (await invite(first)).token]);
  await first.client('networks', 'create', 'blue', '--encrypted');
  const [{ netns }, { ip }] = [await attach(first), await attach(second)];
  return async () => {
    const ping = first.host.spawn(['nsenter', `--net=${netns}`, 'ping', '-n', '-D', '-i', '0.01', ip]);
    const beginMs = Date.now();
    const repliesAfter = (ms: number): number[] =>
      Array.from(ping.log().matchAll(/^\[(.*)\] 64 /gm), ([, at]) => Number(at) * 1_000).filter(
        (at) => at > ms,
      );
    await until('a ping is answered', WAIT_MS, () => repliesAfter(beginMs)[0]);
    await sleep(SETTLE_MS);
    const signalMs = Date.now();
    await second.stop();
    const exitMs = Date.now();
    second = second.host.startDaemon({ join: [], args: ARGS, program });
    const replyMs = await until('a ping is answered again', WAIT_MS, () => repliesAfter(exitMs)[0]).catch(
      (cause: unknown) => {
        throw new Error([program, first.log(), second.log()].join('\n'), { cause });
      },
    );
    const up = await until(
      'the daemon is up',
      WAIT_MS,
      () => /"time":"([^"]+)".* is up/.exec(second.log())?.[1],
    );
    await sleep(SETTLE_MS);
    await ping.stop();
    const times = repliesAfter(beginMs);
    const gaps = times.slice(1).map((at, index) => (at > signalMs ? at - times[index]! : 0));
    const silenceMs = gaps.filter((ms) => ms > GAP_MS).reduce((sum, ms) => sum + ms, 0);
    return [silenceMs, exitMs - signalMs, Date.parse(up) - exitMs, replyMs - exitMs];
  };
}

try {
  const programs = new Map([['this build', MAIN]]);
  if (values.against !== undefined) programs.set(values.against, buildRelease(values.against));
  const builds: { name: string; measure: () => Promise<Sample>; samples: Sample[] }[] = [];
  for (const [name, program] of programs) builds.push({ name, measure: await prepare(program), samples: [] });
  for (let round = 0; round < Number(values.rounds); round++)
    for (const { measure, samples } of builds) samples.push(await measure());
  const [own = NaN, other] = builds.map(({ name, samples }) => {
    console.log(name);
    return PHASES.map((phase, index) => {
      const all = samples.map((sample) => Math.round(sample[index]!));
      console.log(`  ${phase.padEnd(16)} median ${median(all)} ms of ${all.join(' ')}`);
      return median(all);
    })[0];
  });
  if (other !== undefined)
    console.log(`The silence is ${(own / other).toFixed(2)} of that of ${values.against}.`);
} finally {
  testbed.close();
}
