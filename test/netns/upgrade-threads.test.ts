/**
 * Upgrades hosts of 0.6.0 with several packet threads, whose TAPs have several queues, under their running
 * containers. Then it changes the setting `workers`.
 */
import tap from 'tap';
import type { Test } from 'tap';
import type { Container, Host } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { statusApi } from '../../agent/inspect/status/api.ts';
import { buildRelease, nodeOfReleases } from '../released/build.ts';
import { testbedFor } from './cluster.ts';
import { reaches } from './kubernetes-nodes.ts';
import { SteadyConnections, connectionsTo, startEcho } from './steady-connections.ts';
import { WAIT_MS, tokenIn } from './tokens.ts';
import { UnitHost, checkHandover, unitTest } from './unit-hosts.ts';
import type { Guest } from './unit-hosts.ts';

tap.setTimeout(900_000);

/** With a TCP and a UDP connection each, some flow is almost certain to reach each of three queues. */
const PAIRS = 12;

function runRelease(directory: string): string {
  const command = `${nodeOfReleases()} ${buildRelease('ee1ccfb')} run --config ${directory}/overlayd.yaml`;
  return `ExecStart=\nExecStart=${command} --workers 3\nKillMode=mixed\nRestartKillSignal=SIGTERM`;
}

/** The attached and the detached queues of a multi-queue TAP. */
function queuesOf(place: Host | Container, name: string): string | undefined {
  return /numqueues \d+ numdisabled \d+/.exec(place.ip('-d', 'link', 'show', name))?.[0];
}

function macvlanOf({ host }: UnitHost): Guest {
  const place = host.addContainer();
  return { place, ip: place.ipv4 };
}

async function connect(connections: SteadyConnections, what: string, from: Guest, to: Guest): Promise<void> {
  await Promise.all([startEcho(to.place), reaches(from.place, to.ip)]);
  const pairs = Array.from({ length: PAIRS }, (_, pair) => connectionsTo(`${what} ${pair}`, [to.ip]));
  connections.start(from.place, pairs.flat());
}

async function checkOneQueue(t: Test, unit: UnitHost, guest: Guest): Promise<void> {
  const queues = (): unknown[] => [
    queuesOf(guest.place, 'eth0'),
    queuesOf(unit.host, 'tap0'),
    queuesOf(unit.host, 'overlayd0'),
  ];
  const one = 'numqueues 1 numdisabled 0';
  // systemd closes descriptors in the background.
  await until('one queue is left', WAIT_MS, () => queues()[0] === one).catch(() => undefined);
  t.strictSame(queues(), [one, one, one]);
}

unitTest('containers keep their interfaces when the number of threads changes', async (t) => {
  const { testbed } = testbedFor(t);
  const [a, b] = await Promise.all([
    UnitHost.start(t, testbed.addHost(), {}, runRelease),
    UnitHost.start(t, testbed.addHost(), {}, runRelease),
  ]);
  await a.overlayd('init');
  await b.overlayd('join', tokenIn(await a.overlayd('invite')));
  await a.overlayd('networks', 'create', 'plain');
  const [client, server] = [await a.attach('plain', 'client'), await b.attach('plain', 'server')];
  const connections = new SteadyConnections();
  await connect(connections, 'own TAP', client, server);
  await connect(connections, 'macvlan', macvlanOf(a), macvlanOf(b));
  t.strictSame(await connections.stalled(), []);
  for (const queues of [queuesOf(server.place, 'eth0'), queuesOf(b.host, 'tap0')])
    t.equal(queues, 'numqueues 3 numdisabled 0', '0.6.0 has opened three queues');

  await t.test('an upgrade with a restart, in which systemd keeps all queues', async (sub) => {
    const heldBefore = await b.service.held();
    await b.addDropIn('Environment=OVERLAYD_WORKERS=3');
    await b.beginRestart();
    sub.equal(queuesOf(server.place, 'eth0'), 'numqueues 3 numdisabled 0');
    await b.finishRestart();
    sub.strictSame(await connections.stalled(), []);
    await checkOneQueue(sub, b, server);
    sub.equal(await b.service.held(), heldBefore - 2, 'systemd still holds one queue');
  });

  await t.test('an upgrade with a stop, after which the helper opens the TAP', async (sub) => {
    await a.service.stop();
    await a.addDropIn('');
    await a.service.systemctl('start');
    sub.strictSame(await connections.stalled(), []);
    await checkOneQueue(sub, a, client);
  });

  await t.test('the upgraded host with assistants has the fast path and encrypts', async (sub) => {
    await a.overlayd('networks', 'create', 'blue', '--encrypted');
    await connect(connections, 'encrypted', await a.attach('blue', 'from'), await b.attach('blue', 'to'));
    sub.strictSame(await connections.stalled(), []);
    sub.has(await b.api.ask(statusApi.status), { workers: 3, fastPath: { mode: 'on' } });
    sub.match(await b.overlayd('status'), /, 1 packet thread, 2 assistants$/m);
  });

  for (const workers of [2, 1, 64])
    await t.test(`a restart with workers: ${workers}`, async (sub) => {
      for (const unit of [a, b]) await unit.addDropIn(`Environment=OVERLAYD_WORKERS=${workers}`);
      await checkHandover(sub, [a, b], connections);
      sub.has(await a.api.ask(statusApi.status), { workers });
      await checkOneQueue(sub, b, server);
    });

  await t.test("the doctor's fix for a value without effect works", async (sub) => {
    const report = (await a.overlayd('doctor')).replaceAll(/\s+/g, ' ');
    const advised = /"workers" is 64, but at most 4 threads.*?(?:workers: |WORKERS=)(\d+)/.exec(report)?.[1];
    sub.equal(advised, '4', report);
    await a.addDropIn(`Environment=OVERLAYD_WORKERS=${advised}`);
    await a.service.systemctl('restart');
    sub.notMatch(await a.overlayd('doctor'), '"workers" is');
  });
});
