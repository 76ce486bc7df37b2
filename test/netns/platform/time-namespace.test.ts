/** In a time namespace, the times that overlayd shares with the kernel and other processes stay right. */
import { utimesSync, writeFileSync } from 'node:fs';
import { uptime } from 'node:os';
import { join } from 'node:path';
import type { Host } from '../../../agent/clients/demo/hosts.ts';
import { testbedFor, whileFrozen } from '../support/cluster.ts';
import { FAST_PATH_PROGRAMS, attach, createNetwork } from '../support/datapath/fast-path-hosts.ts';
import { netnsTest } from '../support/guard.ts';
import { startHost } from '../support/runtimes/attached.ts';
import { SteadyConnections, connectionsTo, startEcho } from '../support/traffic/steady-connections.ts';

const monotonicNowMs = (): number => Number(process.hrtime.bigint()) / 1e6;

/** The kernel refuses an offset that would make a clock negative. */
const lowestOffsetSeconds = (): number => 1 - Math.floor(monotonicNowMs() / 1_000);

function shiftedBy(seconds: number): string[] {
  return ['unshare', '--time', `--monotonic=${seconds}`, `--boottime=${seconds}`];
}

/** Evaluates an expression in a time namespace. `it` stands for a module of the agent. */
async function evaluate(host: Host, seconds: number, module: string, expression: string): Promise<unknown> {
  const url = new URL(`../../../agent/${module}.js`, import.meta.url).href;
  const script = `import * as it from '${url}'; console.log(JSON.stringify(${expression} ?? null));`;
  const node = [process.execPath, '--input-type=module', '-e', script];
  const { status, stdout, stderr } = await host.exec([...shiftedBy(seconds), '--fork', ...node]);
  if (status !== 0) throw new Error(stderr);
  return JSON.parse(stdout);
}

netnsTest('the kernel forwards for a daemon whose clock is behind', FAST_PATH_PROGRAMS, async (t) => {
  const { testbed, daemons } = testbedFor(t, { cluster: 'unencrypted' });
  // Without --fork, the daemon is the process that the test freezes.
  const wrapper = shiftedBy(lowestOffsetSeconds());
  const daemon = await startHost(testbed.addHost(), { args: ['--fast-path', 'local'], wrapper });
  daemons.push(daemon);
  await daemon.ready();
  await createNetwork(daemon, 'blue', 81);
  const [client, server] = [await attach(daemon, 'client', 'blue'), await attach(daemon, 'server', 'blue')];
  await startEcho(server.place);

  const connections = new SteadyConnections();
  connections.start(client.place, connectionsTo('echo', server.ips));
  t.strictSame(await connections.stalled(), [], 'all connections start');
  t.strictSame(await whileFrozen(daemon, () => connections.stalled()), [], 'they need no daemon');
});

netnsTest("a process reads the kernel's clock with any offset", ['unshare'], async (t) => {
  const host = testbedFor(t).testbed.addHost();
  for (const seconds of [lowestOffsetSeconds(), 0, 86_400]) {
    const beforeMs = monotonicNowMs();
    const readMs = await evaluate(host, seconds, 'platform/io/time-namespace', 'it.kernelMsAt(0)');
    t.ok(beforeMs <= Number(readMs) && Number(readMs) <= monotonicNowMs(), `with an offset of ${seconds} s`);
  }
});

netnsTest('a damaged record of forwarding is dated by the real boot', ['sysctl', 'unshare'], async (t) => {
  const host = testbedFor(t).testbed.addHost();
  await host.exec(['sysctl', '-qw', 'net.ipv4.ip_forward=1', 'net.ipv6.conf.all.forwarding=0']);
  const guarded = (seconds: number, ageSeconds: number): Promise<unknown> => {
    const [path, written] = [join(host.scratch, 'ip-forwarding.json'), Date.now() / 1_000 - ageSeconds];
    writeFileSync(path, '');
    utimesSync(path, written, written);
    const expression = `new it.IpForwarding('${host.scratch}').guarded`;
    return evaluate(host, seconds, 'overlay/gateway/isolation/forwarding', expression);
  };
  t.strictSame(await guarded(lowestOffsetSeconds(), uptime() / 2), [{ family: 4, routers: [] }], 'this boot');
  t.strictSame(await guarded(86_400, uptime() + 3_600), [], 'an earlier boot');
});
