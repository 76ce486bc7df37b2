/**
 * A host begins its restart at the last moment before another one takes over. test/history/handover.test.ts
 * has all other offsets.
 */
import tap from 'tap';
import type { Test } from 'tap';
import { sleep, until } from '../../../agent/clients/demo/process.ts';
import { SESSIONS_WAIT_MS } from '../../../agent/run/handover/takeover-steps.ts';
import { TYPE } from '../../../proto/tunnel/messages.ts';
import { IS_SOAK, soakOk } from '../../soak.ts';
import { testbedFor } from '../support/cluster.ts';
import { nft } from '../support/overlay/gateway-host.ts';
import { reaches } from '../support/runtimes/kubernetes-nodes.ts';
import { SteadyConnections, connectionsTo, startEcho } from '../support/traffic/steady-connections.ts';
import { WAIT_MS } from '../support/cluster/tokens.ts';
import { LOGGED, SILENCE_MAX_MS, startUnitCluster, unitTest } from '../support/hosts/unit-hosts.ts';
import type { UnitHost } from '../support/hosts/unit-hosts.ts';

tap.setTimeout(900_000);

/** Counts the handshake messages that arrive at a host or leave it, and can drop them. */
async function watchHandshakes(
  { host }: UnitHost,
  type: 'initiation' | 'response',
  verdict: 'accept' | 'drop',
): Promise<() => Promise<unknown>> {
  const hook = type === 'initiation' ? 'input' : 'output';
  const rule = `udp dport 4789 @th,64,8 ${TYPE[type]} counter ${verdict}`;
  await nft(
    host.namespace,
    `table ip ${type} { chain c { type filter hook ${hook} priority 0; ${rule}; }; }`,
  );
  return () =>
    until(`${host.name} has counted a handshake ${type}`, WAIT_MS, async () =>
      /packets [1-9]/.test(await nft(host.namespace, `list table ip ${type}`)),
    );
}

async function checkEnd(t: Test, units: readonly UnitHost[], connections: SteadyConnections): Promise<void> {
  await Promise.all(units.map((unit) => unit.finishRestart()));
  t.strictSame(await connections.stalled(), [], 'the connections continue under the new daemons');
  for (const unit of units) t.notMatch(unit.log(), LOGGED.trouble);
  const { silenceMs } = connections.takeLongestSilence();
  soakOk(t, silenceMs <= SILENCE_MAX_MS, `the longest silence is ${silenceMs} ms`);
}

unitTest('encrypted traffic continues when two restarts overlap', async (t) => {
  const { testbed } = testbedFor(t);
  const hosts = [testbed.addHost(), testbed.addHost(), testbed.addHost()];
  const [a, b, slow] = (await startUnitCluster(t, hosts)) as [UnitHost, UnitHost, UnitHost];
  await a.overlayd('networks', 'create', 'blue', '--encrypted');
  const [client, server] = [await a.attach('blue', 'client'), await b.attach('blue', 'server')];
  const bystander = await slow.attach('blue', 'bystander');
  await startEcho(server.place);
  for (const { ip } of [server, bystander]) await reaches(client.place, ip);
  await reaches(server.place, bystander.ip);
  const connections = new SteadyConnections();
  connections.start(client.place, connectionsTo('a container', [server.ip]));
  t.strictSame(await connections.stalled(), []);

  await t.test('the second host stops when the first has prepared their session', async (sub) => {
    // Only the missing session with the third host keeps the first one from taking over.
    await a.beginRestart();
    const untilInitiation = await watchHandshakes(slow, 'initiation', 'drop');
    const untilResponse = await watchHandshakes(b, 'response', 'accept');
    a.release();
    await a.untilLogged(LOGGED.standby);
    const next = (await a.daemonPids()).at(-1)!;
    await Promise.all([untilInitiation(), untilResponse()]);

    // The wait for that session runs out during the pause, so the takeover is due when the daemon continues.
    await a.must('kill', '-s', 'STOP', next);
    await Promise.all([b.beginRestart(), sleep(SESSIONS_WAIT_MS)]);
    await nft(slow.host.namespace, 'delete table ip initiation');
    await a.must('kill', '-s', 'CONT', next);
    // Do not wait for a handshake here. After a pause, its repetition can come later than the wait for the
    // second host ends.
    await a.untilLogged('peer dead');

    sub.strictSame(await connections.stalled(), [], 'the two old daemons forward');
    sub.notMatch(a.log(), LOGGED.takenOver, 'the first host waits for the second');
    await checkEnd(sub, [a, b], connections);
  });

  if (!IS_SOAK) return;
  for (let offsetMs = 0; offsetMs <= 2_000; offsetMs += 100)
    await t.test(
      `the second host stops ${offsetMs} ms after the standby of the first begins`,
      async (sub) => {
        await a.beginRestart();
        a.release();
        await a.untilLogged(LOGGED.standby);
        await sleep(offsetMs);
        await b.beginRestart();
        await checkEnd(sub, [a, b], connections);
      },
    );
});
