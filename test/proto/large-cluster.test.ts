/** Counts the work that one host's change causes in a large cluster. */
import t from 'tap';
import { ready } from '../../agent/platform/crypto/ed25519.ts';
import { ChangeLog } from '../../proto/change-log.ts';
import { Lag } from '../../proto/lag.ts';
import { Paths } from '../../proto/pmtu/paths.ts';
import { Routes } from '../../proto/relay/routes.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { CAPABILITY, decodeMeta, encodeMeta } from '../../proto/swim/meta.ts';
import { ForwardingView } from '../../proto/view/forwarding.ts';
import { testRng, testSeed } from '../seed.ts';
import { cheapIdentity } from '../sim/cheap-identity.ts';
import { ClosedCluster } from '../sim/closed-cluster.ts';
import { makeLate } from './late-host.ts';
import { Cluster } from './state/cluster.ts';
import { Bench } from './swim/bench.ts';
import { TunnelHost, pskOf } from './tunnel/host.ts';

await ready;

const VNI = 7;
const namesOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `h${i}`);
const metaWith = (capabilities: number): Uint8Array =>
  encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 1, epoch: 1n, capabilities });

function drain<T>(poll: () => T | undefined): T[] {
  const all = [];
  for (let next = poll(); next !== undefined; next = poll()) all.push(next);
  return all;
}

void t.test('a reader of the change log gets the changed keys, unless it is too far behind', async (test) => {
  const log = new ChangeLog();
  for (const name of namesOf(300)) log.add(name);
  test.strictSame(log.since(298), new Set(['h298', 'h299']));
  test.strictSame(log.since(44), new Set(namesOf(300).slice(44)));
  test.strictSame([log.since(43), log.since()], [undefined, undefined]);
});

void t.test('metadata is decoded once for each version, also across a death', async (test) => {
  const bench = new Bench();
  const decoded = () => decodeMeta(bench.swim.member('a')!.meta);
  bench.alive('a', 2, { meta: metaWith(1) });
  bench.alive('b', 3);
  const [first, { version }] = [decoded(), bench.swim];
  bench.hear('10.0.0.3', { type: 'dead', node: 'a', from: 'b', incarnation: 1 });
  bench.alive('a', 2, { meta: metaWith(1), incarnation: 2 });
  test.equal(decoded(), first);
  test.strictSame(bench.swim.changedSince(version), new Set(['a']));
  bench.alive('a', 2, { meta: metaWith(2), incarnation: 3 });
  test.equal(decoded()?.capabilities, 2);
});

void t.test('a starting host of a large cluster is accused later, but a dead one is found', async (test) => {
  const bench = new Bench();
  for (const [i, name] of namesOf(40).entries())
    bench.alive(name, i + 2, { meta: metaWith(CAPABILITY.starting) });
  for (const from of ['h1', 'h2', 'h3'])
    bench.hear('10.0.0.3', { type: 'suspect', node: 'h0', from, incarnation: 1 });
  bench.wait(15_000);
  test.strictSame([...new Set(bench.said('ping').map(({ node }) => node))], ['h0']);
  test.equal(bench.stateOf('h0'), 'suspect');
  bench.wait(20_000);
  test.equal(bench.stateOf('h0'), 'dead');
  test.ok(bench.said('ping').some(({ node }) => node !== 'h0'));
});

void t.test(
  'a late host of a large cluster accuses only after a last ping, and waits longest',
  async (test) => {
    const bench = new Bench();
    for (const [i, name] of namesOf(40).entries()) bench.alive(name, i + 2);
    makeLate(bench.swim.lag, bench.now);
    bench.wait(19_000);
    test.ok(bench.count('probe-failed') > 0);
    test.strictSame(bench.said('suspect'), []);
    bench.wait(7_000);
    const { node } = bench.said('suspect')[0]!;
    for (const from of ['x', 'y']) bench.hear('10.0.0.3', { type: 'suspect', node, from, incarnation: 1 });
    bench.wait(28_000);
    test.equal(bench.stateOf(node), 'suspect');
    bench.wait(12_000);
    test.equal(bench.stateOf(node), 'dead');
  },
);

void t.test('a join is read as one host, and its first sync needs few connections', async (test) => {
  const cluster = new Cluster(testSeed(), { settleMs: 0, syncIntervalMs: 1e9 });
  cluster.pushPullMs = Infinity;
  for (const name of namesOf(45))
    cluster
      .start(name, name < 'h2' ? [VNI] : [])
      .put(cluster.now, 0, TABLE.range, Uint8Array.of(1), Uint8Array.of(1));
  cluster.meet();
  cluster.run(31_000);
  const state = cluster.state('h0');
  const read = new Set<string>();
  const resolveVni = (_: number, owner: string) => void read.add(owner);
  const view = new ForwardingView({ self: 'h0', maxPayload: 1_450, resolveVni }, state);
  view.setNetworks(cluster.now, [{ network: 0, vni: VNI, suppress: true, encrypted: false }]);
  const follow = (): string[] => {
    read.clear();
    for (const change of drain(() => state.pollChange())) view.handleChange(cluster.now, change);
    return [...view.takeChangedPeers()];
  };
  follow();
  cluster.sent.reliable = 0;
  const newcomer = cluster.start('new', [VNI]);
  cluster.meet();
  cluster.run(5_000);
  test.strictSame(follow(), ['new']);
  test.strictSame([...read].sort(), ['h0', 'new']);
  test.equal(newcomer.root(0), state.root(0));
  test.ok(cluster.sent.reliable < 45, `${cluster.sent.reliable} connections`);
});

void t.test(
  "a member stores a join with one write, and the newcomer's address a little later",
  async (test) => {
    const cluster = new ClosedCluster();
    const [last, ...hosts] = namesOf(19).map((name) => cluster.add(name, { identity: cheapIdentity(name) }));
    const [first, member] = [hosts[0]!, hosts[1]!];
    first.found();
    const { token } = first.invite({ isReusable: true });
    for (const host of hosts.slice(1)) cluster.join(host, token);
    test.ok(cluster.until(() => member.saved!.addresses.length === 17, 60_000));
    let writes = 0;
    member.onSave = () => writes++;
    cluster.join(last!, token);
    cluster.until(() => false, 5_000);
    test.strictSame([writes, member.saved!.admissions.length], [1, 19]);
    test.ok(cluster.until(() => member.saved!.addresses.length === 18, 35_000));
  },
);

void t.test('a flood has a few paths probed, and other traffic all of its paths', async (test) => {
  const routes = new Routes({ rng: testRng() });
  for (const name of namesOf(100)) routes.setPeer(0, name, true);
  routes.noteFrames(0, new Map(namesOf(100).map((name) => [name, name === 'h7' ? 3 : 2])));
  routes.handleDeadline(0);
  const probed = drain(() => routes.pollTransmit()).map(({ to }) => to);
  test.ok(probed.includes('h7') && probed.length > 1 && probed.length < 12, probed.join());
});

void t.test('the first round on each of many paths has two probes', async (test) => {
  const paths = new Paths({ rng: testRng(), encrypt: () => undefined });
  for (const [i, name] of namesOf(20).entries())
    paths.setPeer(0, name, { addr: { ip: `10.0.0.${i}`, port: 4789 }, linkBytes: 1_500, isEncrypted: false });
  for (let now = 0; now < 400; now += 10) paths.handleDeadline(now);
  test.equal(drain(() => paths.pollTransmit()).length, 2 * 20);
});

void t.test('a late host starts few handshakes at once, and repeats none that is under way', async (test) => {
  const lag = new Lag();
  const hosts = namesOf(31).map(
    (name, i) => new TunnelHost({ name, addr: { ip: `10.0.0.${i}`, port: 4789 }, staticByte: i + 1, lag }),
  );
  const late = hosts.shift()!;
  for (const host of [late, ...hosts]) host.tunnels.setPsks(0, [pskOf(1)]);
  for (const host of hosts) {
    late.setPeer(0, host);
    host.setPeer(0, late);
  }
  let most = 0;
  for (let now = 100; now <= 60_000; now += 100) {
    lag.note(now, 1_000);
    late.tunnels.handleDeadline(now);
    // Messages wait for up to three seconds.
    if (now % 3_000 !== 0) continue;
    const before = late.count('session:first');
    for (const { to, bytes } of late.poll()) {
      const peer = hosts.find(({ addr }) => addr.ip === to.ip)!;
      peer.handle(now, bytes, late.addr);
      for (const response of peer.poll()) late.handle(now, response.bytes, peer.addr);
    }
    most = Math.max(most, late.count('session:first') - before);
  }
  test.strictSame([late.count('session:first'), late.count('out:initiation'), most], [30, 30, 8]);
});

void t.test('state messages for one host share packets, and arrive in order', async (test) => {
  const [sender, receiver] = [new Bench(), new Bench()];
  const sizes = [...Array<number>(12).fill(200), sender.swim.userPacketBytes, ...Array<number>(300).fill(1)];
  const messages = sizes.map((size, index) => new Uint8Array(size).fill(index));
  const addr = { ip: '10.0.0.9', port: 7946 };
  sender.swim.sendUser(sender.now, addr, ...messages);
  const packets = drain(() => sender.swim.pollTransmit());
  test.equal(packets.filter(({ bytes }) => bytes.length <= 1_400).length, 5);
  for (const { bytes } of packets) receiver.swim.handleDatagram(receiver.now, bytes, addr);
  const events = drain(() => receiver.swim.pollEvent());
  test.same(
    events.flatMap((event) => (event.type === 'user' ? [event.bytes] : [])),
    messages,
  );
});

void t.test(
  'a peer whose port accepts connections gets more time, but a frozen one is found',
  async (test) => {
    const secondsUntilAccused = (members: number, port: 'silent' | 'closes', delayMs = 0): number => {
      const bench = new Bench();
      for (const [i, name] of namesOf(members).entries()) bench.alive(name, i + 2);
      while (bench.said('suspect').length === 0 && bench.now < 300_000) {
        bench.swim.lag.note(bench.now, delayMs);
        bench.wait(100);
        for (const { id } of bench.actions.splice(0).filter(({ type }) => type === 'dial')) {
          bench.swim.handleStreamConnect(bench.now, id);
          if (port === 'closes') bench.swim.handleStreamEnd(bench.now, id, undefined);
        }
      }
      return Math.floor(bench.now / 10_000) * 10;
    };
    test.equal(secondsUntilAccused(5, 'silent'), 0, 'a small cluster does not wait');
    test.strictSame([secondsUntilAccused(40, 'closes'), secondsUntilAccused(40, 'silent')], [0, 20]);
    test.strictSame(
      [secondsUntilAccused(40, 'closes', 200), secondsUntilAccused(40, 'silent', 200)],
      [20, 180],
    );
  },
);
