/** The drivers of the probes, with a simulated cluster and data path. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import { EchoDriver } from '../../../../agent/cluster/peers/echo-driver.ts';
import { FastPathDriver } from '../../../../agent/cluster/peers/fast-path-driver.ts';
import { PathMtuDriver } from '../../../../agent/cluster/peers/path-mtu-driver.ts';
import { PeerDriver } from '../../../../agent/cluster/peers/peer-driver.ts';
import type { DriverParts, PeerRow } from '../../../../agent/cluster/peers/peer-driver.ts';
import { RelayDriver } from '../../../../agent/cluster/peers/relay-driver.ts';
import type { TapMtus } from '../../../../agent/cluster/peers/tap-mtus.ts';
import { everySeconds } from '../../../../agent/platform/base/beat.ts';
import { monotonicMs } from '../../../../agent/platform/base/clock.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { SETTLE_MS } from '../../../../agent/run/first-sync.ts';
import { Lag } from '../../../../proto/lag.ts';
import { Routes } from '../../../../proto/relay/routes.ts';
import { encodeMeta } from '../../../../proto/swim/meta.ts';
import { makeLate } from '../../../proto/late-host.ts';

const meta = encodeMeta({
  stateProtocolMin: 1,
  stateProtocolMax: 1,
  epoch: 1n,
});
const ignore = (): undefined => undefined;

function nextBeat(): Promise<void> {
  return new Promise((resolve) => {
    // The beat itself does not keep the process alive.
    const alive = setInterval(ignore, 1_000);
    const stop = everySeconds(1, () => {
      clearInterval(alive);
      resolve(stop());
    });
  });
}

class Cluster {
  readonly vteps = new Map<string, { ip: string; announcedIp: string; port: number; peer: number }>();
  readonly members = new Map<string, { name: string; state: string; meta: Uint8Array }>();
  readonly changed = new Signal<ReadonlySet<string>>();
  /** The hosts whose address a driver has looked up. */
  readonly read = new Set<string>();
  readonly relayIds = new Map<number, number>();
  readonly traffic = new Signal();
  counters = { txFrames: 0, txBytes: 0 };
  sent = 0;
  readonly #swim = {
    self: { name: 'self', state: 'alive', meta, addr: { ip: '192.0.2.1' } },
    lag: new Lag(),
    version: 0,
    changedSince: () => new Set(),
    member: (name: string) => this.members.get(name),
    members: () => [...this.members.values()],
  };
  readonly #view = {
    vteps: () => this.vteps,
    vtep: (name: string) => this.read.add(name) && this.vteps.get(name),
    participants: () => [{ own: {}, owners: new Set(this.vteps.keys()) }],
    readersOf: () => new Set(),
    peerRow: () => ({ addr: '192.0.2.2' }),
    peerWith: ignore,
  };
  readonly parts = {
    running: { now: { underlayMtu: 1500, fastPathPort: 4799 } },
    gossip: {
      swim: this.#swim,
      changed: {
        members: new Signal(),
        keys: new Signal(),
        clusterRecords: new Signal(),
        rights: new Signal(),
      },
      ping: ignore,
      setCapability: ignore,
      setFastPathPort: ignore,
    },
    state: { records: () => [], rights: { mayUseVni: () => true, vnisOf: ignore } },
    reconciler: { view: this.#view, changed: { peers: this.changed }, setMaxPayload: ignore },
    dataplane: {
      events: new Signal(),
      traffic: this.traffic,
      peerCounters: () => this.counters,
      sendFromSourcePort: ignore,
      apply: (rows: { peer: number; id: number }[]) =>
        rows.map(({ peer, id }) => this.relayIds.set(peer, id)),
    },
    encryption: { keyring: { isEmpty: true } },
    socket: { received: new Signal(), send: () => this.sent++ },
    log: { info: ignore, warn: ignore },
  } as unknown as DriverParts;

  set(name: string, peer: number, state = 'alive'): void {
    const ip = `198.51.100.${peer}`;
    this.vteps.set(name, { ip, announcedIp: ip, port: 4789, peer });
    this.members.set(name, { name, state, meta });
    this.changed.emit(new Set([name]));
  }
}

void t.test('a change of one host reads only that host, and the hosts at its address', async (test) => {
  const cluster = new Cluster();
  for (let i = 1; i <= 50; i++) cluster.set(`h${i}`, i);
  const { parts } = cluster;
  const relays = new RelayDriver(parts);
  const echo = new EchoDriver(parts, relays);
  const paths = new PathMtuDriver(parts, relays, { update: ignore } as unknown as TapMtus, ignore);
  const fastPath = new FastPathDriver(parts, { sendProbe: ignore, setAddress: ignore });
  test.teardown(() => [relays, echo, paths, fastPath].forEach((driver) => driver.close()));

  cluster.read.clear();
  cluster.set('new', 51);
  cluster.set('renamed', 1);
  await nextBeat();
  test.same([...cluster.read].sort(), ['h1', 'new', 'renamed']);
  test.ok(cluster.relayIds.get(51));
  test.ok(paths.path('new'));
  test.equal(echo.status().length, 52);

  cluster.set('h1', 1, 'dead');
  cluster.set('h2', 2, 'dead');
  cluster.set('h3', 3, 'suspect');
  await nextBeat();
  test.ok(cluster.relayIds.get(1), 'the other host at the address keeps the row');
  test.equal(cluster.relayIds.get(2), 0);
  test.equal(echo.status().length, 50, 'the echo requests of a suspect are still answered');
});

void t.test('a stopped host stays a peer of the relays, until it has left', async (test) => {
  const cluster = new Cluster();
  cluster.set('h1', 1, 'dead');
  Object.assign(cluster.members.get('h1')!, { hasStopped: true });
  const relays = new RelayDriver(cluster.parts);
  test.teardown(() => relays.close());
  test.ok(cluster.relayIds.get(1));

  cluster.set('h1', 1, 'left');
  await nextBeat();
  test.equal(cluster.relayIds.get(1), 0);
});

void t.test('a relay in standby knows a new peer before the next beat', async (test) => {
  const cluster = new Cluster();
  Object.assign(cluster.parts.dataplane, { isStandby: true });
  const relays = new RelayDriver(cluster.parts);
  test.teardown(() => relays.close());
  await nextBeat();

  cluster.set('h1', 1);
  // Timers run in the order of their deadlines, also on a busy machine.
  await sleep(SETTLE_MS);
  test.ok(cluster.relayIds.get(1), 'the row exists when the takeover begins');
});

void t.test('a dead host stays a peer of the relays, until it has lost its relay', async (test) => {
  const cluster = new Cluster();
  cluster.set('h1', 1);
  cluster.set('h2', 2);
  let relayOfH1: string | undefined = 'h2';
  const changes: string[] = [];
  test.capture(Routes.prototype, 'relayOf', (name: string) => (name === 'h1' ? relayOfH1 : undefined));
  test.capture(Routes.prototype, 'pollChange', () => changes.pop());
  const relays = new RelayDriver(cluster.parts);
  test.teardown(() => relays.close());

  cluster.set('h1', 1, 'dead');
  await nextBeat();
  test.ok(cluster.relayIds.get(1));

  relayOfH1 = undefined;
  changes.push('h1');
  relays.probe('h2');
  await nextBeat();
  test.equal(cluster.relayIds.get(1), 0);
});

void t.test('a late timer waits until the sockets have been read', async (test) => {
  const cluster = new Cluster();
  cluster.set('h1', 1);
  const relays = new RelayDriver(cluster.parts);
  test.teardown(() => relays.close());
  relays.noteMessage(cluster.vteps.get('h1')!, false);
  const isAfterTimer = sleep(10);
  for (const endMs = monotonicMs() + 100; monotonicMs() < endMs;);
  await isAfterTimer;
  test.equal(cluster.sent, 0);
  await sleep(600);
  test.ok(cluster.sent > 0);
});

void t.test('a deadline that an input moves into the past is no delay of this host', async (test) => {
  const handled = Promise.withResolvers<void>();
  let dueMs = Infinity;
  class Driver extends PeerDriver<PeerRow, never> {
    protocol = {
      pollTransmit: ignore,
      nextDeadline: () => dueMs,
      handleDeadline: () => {
        dueMs = Infinity;
        handled.resolve();
      },
    };
    selectPeers = () => new Map();
    handleEvent = () => false;
    applyResults = ignore;
    send = ignore;
    input = () => this.settle();
  }
  const keepAlive = setInterval(ignore, 1_000);
  const { parts } = new Cluster();
  const noted = test.capture(parts.gossip.swim.lag, 'note');
  const driver = new Driver(parts);
  test.teardown(() => [driver.close(), clearInterval(keepAlive)]);

  // Traffic after a pause has this effect on a probe that is due some time after the previous one.
  const inputMs = monotonicMs();
  dueMs = inputMs / 2;
  driver.input();
  await handled.promise;
  const [now, delayMs] = noted()[0]!.args;
  test.ok(now - delayMs >= inputMs, 'the delay counts from the input');
});

void t.test('a refused peer is offered again, also after a change of another host', async (test) => {
  let refused = 'h1';
  class Driver extends PeerDriver<PeerRow, never> {
    protocol = { pollTransmit: ignore, handleDeadline: ignore, nextDeadline: () => Infinity };
    selectPeers = (_: number, names: readonly string[]) =>
      new Map(names.map((name) => [name, this.rowOf(name)!]));
    override setPeer = (_: number, name: string) => name !== refused;
    handleEvent = () => false;
    applyResults = ignore;
    send = ignore;
    open = () => this.start();
    has = (name: string) => this.peers.has(name);
  }
  const keepAlive = setInterval(ignore, 1_000);
  const cluster = new Cluster();
  cluster.set('h1', 1);
  const driver = new Driver(cluster.parts);
  test.teardown(() => [driver.close(), clearInterval(keepAlive)]);
  driver.open();
  cluster.set('h2', 2);
  await nextBeat();
  test.notOk(driver.has('h1'));
  refused = '';
  await nextBeat();
  test.ok(driver.has('h1'));
});

void t.test('a late host of a large cluster postpones its probes to the next common step', async (test) => {
  const cluster = new Cluster();
  for (let i = 1; i <= 50; i++) cluster.set(`h${i}`, i);
  const { lag } = cluster.parts.gossip.swim;
  lag.members = 51;
  makeLate(lag, monotonicMs() - 10_000);
  const relays = new RelayDriver(cluster.parts);
  test.teardown(() => relays.close());
  const isBeforeStep = sleep(300);
  relays.noteMessage(cluster.vteps.get('h1')!, true);
  await isBeforeStep;
  test.equal(cluster.sent, 0);
  while (cluster.sent === 0) {
    relays.noteMessage(cluster.vteps.get('h1')!, true);
    await sleep(20);
  }
});

void t.test('a relay probes no path for the probes that it forwards, but does for frames', async (test) => {
  const cluster = new Cluster();
  cluster.set('h1', 1);
  const relays = new RelayDriver(cluster.parts);
  test.teardown(() => relays.close());
  const noteTraffic = test.capture(Routes.prototype, 'noteTraffic');
  cluster.counters = { txFrames: 2, txBytes: 2 * 20 };
  cluster.traffic.emit();
  test.equal(noteTraffic().length, 0);
  cluster.counters = { txFrames: 4, txBytes: 3 * 20 + 50 };
  cluster.traffic.emit();
  test.equal(noteTraffic().length, 1);
});
