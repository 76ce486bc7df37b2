/**
 * A host in mode `on` works beside a release that knows no fast path, and shares the fast path with a release
 * that has another MTU.
 */
import tap from 'tap';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { allKnown } from '../netns/cluster.ts';
import {
  ON,
  PATIENCE_MS,
  checkEchoes,
  sentBytes,
  startPair,
  untilInKernel,
  untilPathMtu,
} from '../netns/fast-path-pair.ts';
import { rootTest } from '../netns/guard.ts';
import { NumberStream } from '../netns/traffic.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

tap.setTimeout(600_000);

const RELEASE = '44cb0b2';
const WITH_FAST_PATH = '23de7d0';
const SMALL_MTU = 1_400;

rootTest(`a peer runs ${RELEASE}`, testbedProblem()?.message ?? buildProblem(RELEASE), async (t) => {
  const program = buildRelease(RELEASE);
  const { hosts, daemons, containers } = await startPair(t, (host) =>
    host.number === 2 ? { program, args: [] } : {},
  );
  const stream = await NumberStream.open(...containers, containers[1].ipv4);
  await stream.advance(50);
  const [peer] = await daemons[0].peers();
  t.same([peer?.state, peer?.fastPath], ['alive', undefined]);
  t.equal(sentBytes(hosts[0], 'overlayd-vx'), 0, 'neither frames nor probes go to its fast path port');

  await daemons[1].stop();
  daemons[1] = hosts[1].startDaemon({ args: ON });
  await allKnown(daemons[1], 2);
  await t.resolves(untilInKernel(stream, daemons), 'the connection moves to the kernel after the upgrade');
  await stream.close();
});

for (const [small, title] of [
  [2, 'smaller'],
  [1, 'larger'],
] as const) {
  const problem = testbedProblem()?.message ?? buildProblem(WITH_FAST_PATH);
  rootTest(`a peer runs ${WITH_FAST_PATH} with a ${title} MTU`, problem, async (t) => {
    const program = buildRelease(WITH_FAST_PATH);
    const { hosts, daemons, containers } = await startPair(t, (host) => {
      if (host.number === small) host.ip('link', 'set', 'eth0', 'mtu', `${SMALL_MTU}`);
      return host.number === 2 ? { program } : {};
    });
    const [client, server] = containers;
    const stream = await NumberStream.open(client, server, server.ipv4);
    // The path towards the smaller host carries a little more than that host can send.
    await untilPathMtu([daemons[2 - small]!], SMALL_MTU + 1);
    // If h1 is the larger host, it must also have found that limit, because the search leaves the fast path.
    const limit = small === 1 ? undefined : SMALL_MTU;
    await until('h1 uses the whole MTU of the smaller host', PATIENCE_MS, async () => {
      const [peer] = await daemons[0].peers();
      return peer?.fastPath === 'active' && peer.fastPathProblem?.mtu === limit;
    });
    await untilInKernel(stream, daemons);
    await checkEchoes(t, hosts, { client, server, listen: [server.ipv4, 7100] }, 'both directions');
    await stream.close();
  });
}
