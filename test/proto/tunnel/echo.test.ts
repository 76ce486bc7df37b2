import t from 'tap';
import { tunnelCrypto, tunnelCryptoReady } from '../../../agent/platform/crypto/tunnel-crypto.ts';
import type { Address } from '../../../proto/env.ts';
import { Lag } from '../../../proto/lag.ts';
import { random } from '../../../proto/tunnel/crypto.ts';
import { DataPathEcho, ECHO_BYTES, ECHO_TYPE, isEcho } from '../../../proto/tunnel/echo.ts';
import type { EchoState } from '../../../proto/tunnel/echo.ts';
import type { TunnelPsk } from '../../../proto/tunnel/psk.ts';
import { testRng } from '../../seed.ts';
import { pskOf } from './host.ts';

/** Two hosts and the network between them: which of the four directions is blocked, and the latency. */
await tunnelCryptoReady;

const PORT = 4789;
const WALL = 1_800_000_000_000;
const DELAY_MS = 10;

interface Net {
  /** Whether a datagram from the host with this number to this port passes. */
  passes: (from: number, toDataPort: boolean, turn?: number) => boolean;
}

class Pair {
  readonly addrs: Address[] = [
    { ip: '10.0.0.1', port: PORT },
    { ip: '10.0.0.2', port: PORT },
  ];
  readonly echoes: DataPathEcho[];
  readonly net: Net = { passes: () => true };
  now = 0;
  sent = 0;
  readonly #flying: { at: number; to: number; bytes: Uint8Array; from: Address; aside: boolean }[] = [];

  constructor(psks: readonly TunnelPsk[][] = [[], []], clockAheadMs = 0, keyed = false) {
    this.echoes = [0, 1].map((i) => {
      const wall = (): number => WALL + this.now + i * clockAheadMs;
      const echo = new DataPathEcho({
        crypto: tunnelCrypto,
        lag: new Lag(),
        rng: testRng(i + 1),
        wall,
      });
      echo.setKeys(psks[i]!, psks[i]!.length === 0);
      echo.setPeers(0, new Map([[`h${1 - i}`, { addr: this.addrs[1 - i]!, keyed }]]));
      return echo;
    });
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.now++) {
      for (const datagram of this.#flying.splice(0)) {
        if (datagram.at > this.now) this.#flying.push(datagram);
        else
          this.echoes[datagram.to]!.handleDatagram(this.now, datagram.bytes, datagram.from, datagram.aside);
      }
      this.echoes.forEach((echo, i) => {
        if (echo.nextDeadline() <= this.now) echo.handleDeadline(this.now);
        for (let out = echo.pollTransmit(); out !== undefined; out = echo.pollTransmit()) {
          this.sent++;
          const toDataPort = out.to.port === PORT;
          if (!this.net.passes(i, toDataPort, out.turn)) continue;
          const from = { ip: this.addrs[i]!.ip, port: 50_000 + i };
          this.#flying.push({
            at: this.now + DELAY_MS,
            to: 1 - i,
            bytes: out.bytes,
            from,
            aside: !toDataPort,
          });
        }
      });
    }
  }

  state(host: number): EchoState {
    return this.echoes[host]!.status(this.now)[0]!.state;
  }

  count(host: number, name: string): number {
    return this.echoes[host]!.counters().get(name) ?? 0;
  }
}

void t.test(
  'an open port is recognised, with round trip and clock, for one datagram in four seconds',
  async (t) => {
    const pair = new Pair([[], []], 2_500);
    pair.run(1_000);
    t.equal(pair.state(0), 'open');
    t.equal(pair.state(1), 'open');
    const [status] = pair.echoes[0]!.status(pair.now);
    t.ok(Math.abs((status?.rttMs ?? 0) - 2 * DELAY_MS) <= 2);
    t.ok(Math.abs((status?.clockAheadMs ?? 0) - 2_500) <= 2, `${status?.clockAheadMs}`);
    const before = pair.sent;
    pair.run(60_000);
    t.ok(pair.sent - before <= 70, `${pair.sent - before} in a minute, requests and answers of both`);
    t.match(pair.echoes[0]!.pollChange(), { peer: 'h1', state: 'open', before: 'unknown' });
    t.equal(pair.echoes[0]!.pollChange(), undefined);
  },
);

void t.test('a silent port is not reported while a host is starting', async (test) => {
  const pair = new Pair();
  const setStarting = (isStarting: boolean): void =>
    pair.echoes[0]!.setPeers(pair.now, new Map([['h1', { addr: pair.addrs[1]!, keyed: false, isStarting }]]));
  pair.net.passes = () => false;
  setStarting(true);
  pair.run(20_000);
  setStarting(false);
  pair.run(2_500);
  test.equal(
    pair.echoes[0]!.pollChange(),
    undefined,
    'the requests that were lost during the start do not count',
  );
  pair.run(5_000);
  test.equal(pair.state(0), 'silent');
});

void t.test('the echo exchanges of two hosts become simultaneous', async (test) => {
  const pair = new Pair();
  pair.run(20_000);
  const apartAfter = (ms: number): number => {
    pair.run(ms);
    const [a, b] = pair.echoes.map((echo) => echo.status(pair.now)[0]!.receivedMs!);
    return Math.abs(a! - b!);
  };
  // One of two readings may fall between the arrivals at the two hosts.
  const apartMs = Array.from({ length: 20 }, () => Math.min(apartAfter(3_001), apartAfter(2 * DELAY_MS)));
  test.ok(Math.max(...apartMs) <= DELAY_MS, apartMs.join());
});

void t.test('a blocked port is reported within ten seconds', async (t) => {
  const pair = new Pair();
  pair.run(5_000);
  // A stateless filter before h1: nothing from h0 reaches it.
  pair.net.passes = (from) => from !== 0;
  pair.run(10_000);
  t.equal(pair.state(0), 'silent', 'h0 gets no answer from there');
  t.equal(pair.state(1), 'silent', 'nor does h1');
  pair.net.passes = () => true;
  pair.run(8_000);
  t.equal(pair.state(0), 'open');
  t.equal(pair.state(1), 'open');
});

void t.test('a firewall that passes only replies is recognised by the host behind it', async (t) => {
  const pair = new Pair();
  // Requests of h1 pass, and so do answers to their source port; h0's datagrams to h1's data port don't.
  pair.net.passes = (from, toDataPort) => !(from === 0 && toDataPort);
  pair.run(10_000);
  t.equal(pair.state(1), 'shut-here');
  t.equal(pair.state(0), 'silent');
  const [status] = pair.echoes[0]!.status(pair.now);
  t.ok((status?.receivedMs ?? Infinity) < 5_000, 'but h1 is heard');
});

void t.test('loss does not count as a blocked port', async (t) => {
  const pair = new Pair();
  const rng = testRng(9);
  pair.net.passes = () => rng.float() > 0.1;
  let shut = 0;
  for (let i = 0; i < 600; i++) {
    pair.run(1_000);
    for (const host of [0, 1]) if (pair.state(host) === 'silent') shut++;
  }
  t.ok(shut < 30, `${shut} of 1200 looks at 19 % loss of pairs`);
});

void t.test('with a cluster key other hosts get no answer; any common key is enough', async (t) => {
  const [a, b, c] = [pskOf(1), pskOf(2), pskOf(3)];
  const pair = new Pair(
    [
      [a, b],
      [c, b],
    ],
    0,
    true,
  );
  pair.run(10_000);
  t.equal(pair.state(0), 'open');
  t.equal(pair.state(1), 'open');
  const strangers = new Pair([[a], [c]], 0, true);
  strangers.run(10_000);
  t.equal(strangers.state(0), 'silent');
  t.ok(strangers.count(1, 'drop:mac') > 0);
  t.equal(strangers.count(1, 'out:answer'), 0);
  const clear = new Pair([[], [c]]);
  clear.run(10_000);
  t.equal(clear.count(1, 'out:answer'), 0, 'nor who has no key');
});

void t.test('datagrams from port 0 are not answered', async (t) => {
  const pair = new Pair();
  pair.net.passes = () => false;
  const asides: Uint8Array[] = [];
  const asker = new DataPathEcho({
    crypto: tunnelCrypto,
    lag: new Lag(),
    rng: testRng(5),
    wall: () => WALL,
  });
  asker.setPeers(0, new Map([['h0', { addr: pair.addrs[0]!, keyed: false }]]));
  for (let now = 0; asides.length === 0; now += 100) {
    asker.handleDeadline(now);
    for (let out = asker.pollTransmit(); out !== undefined; out = asker.pollTransmit())
      if (out.bytes[1] === 1) asides.push(out.bytes);
  }
  const answered = (port: number): unknown => {
    pair.echoes[0]!.handleDatagram(1, asides[0]!, { ip: '10.0.0.9', port }, false);
    return pair.echoes[0]!.pollTransmit()?.to;
  };
  t.same(answered(1), { ip: '10.0.0.9', port: 1 });
  t.equal(answered(0), undefined);
  t.equal(pair.count(0, 'drop:source-port'), 1);
});

void t.test('any input is counted, never amplified, and answered up to a rate', async (t) => {
  const pair = new Pair();
  const echo = pair.echoes[0]!;
  const from = { ip: '10.0.0.2', port: 1 };
  const rng = testRng(3);
  for (let i = 0; i < 10_000; i++) {
    const bytes = random(rng, i % 64);
    if (bytes.length > 0) bytes[0] = 16 + (i & 1);
    echo.handleDatagram(1, bytes, from, (i & 2) === 0);
  }
  t.equal(echo.pollTransmit(), undefined);
  t.equal(pair.count(0, 'drop:malformed') + pair.count(0, 'drop:mac'), 10_000);
  // A valid request, repeated.
  const other = new DataPathEcho({ crypto: tunnelCrypto, lag: new Lag(), rng, wall: () => WALL });
  other.setPeers(0, new Map([['h0', { addr: pair.addrs[0]!, keyed: false }]]));
  other.handleDeadline(1_000);
  const request = other.pollTransmit()!.bytes;
  t.equal(request.length, ECHO_BYTES);
  t.ok(isEcho(request) && request[0] === ECHO_TYPE.request);
  let answers = 0;
  for (let i = 0; i < 100_000; i++) {
    echo.handleDatagram(1_000 + i / 100, request, from, false);
    for (let out = echo.pollTransmit(); out !== undefined; out = echo.pollTransmit()) {
      answers++;
      if (out.bytes.length > request.length) t.fail('an answer is longer than its request');
    }
  }
  t.ok(answers >= 500 && answers <= 1_100, `${answers} answers in a second`);
  t.ok(pair.count(0, 'drop:rate') > 90_000);
});

void t.test('a ping is answered at once, and says which way is blocked', (test) => {
  const pair = new Pair();
  const answers: string[] = [];
  const ping = (): boolean =>
    pair.echoes[0]!.ping(pair.now, 'h1', (rttMs, aside) =>
      answers.push(`${rttMs} ${aside ? 'aside' : 'data'}`),
    );
  test.ok(ping());
  pair.run(50);
  test.same(answers.splice(0), ['20 data', '20 aside']);
  pair.net.passes = (from, toDataPort) => from === 0 || !toDataPort;
  ping();
  pair.run(50);
  test.same(answers.splice(0), ['20 aside'], 'the data port of the asking host is blocked');
  pair.net.passes = () => false;
  for (let i = 0; i < 1000; i++) ping();
  pair.run(50);
  test.same(answers, []);
  test.notOk(pair.echoes[0]!.ping(pair.now, 'nobody', () => test.fail()));
  test.end();
});

/** One host and a hundred peers, which answer at once unless they are `closed`. */
class Hundred {
  readonly #pair = new Pair();
  readonly echo = this.#pair.echoes[0]!;
  readonly names = Array.from({ length: 100 }, (_, i) => `10.0.1.${i}`);
  closed: string[] = [];
  now = 0;

  constructor() {
    this.echo.setPeers(0, new Map(this.names.map((ip) => [ip, { addr: { ip, port: PORT }, keyed: false }])));
  }

  /** Returns the number of requests. */
  run(ms: number): number {
    const [echo, peer] = [this.echo, this.#pair.echoes[1]!];
    let requests = 0;
    this.now += ms;
    for (let now = echo.nextDeadline(); now < this.now; now = echo.nextDeadline()) {
      echo.handleDeadline(now);
      for (let out = echo.pollTransmit(); out !== undefined; out = echo.pollTransmit()) {
        if (out.bytes[0] !== ECHO_TYPE.request) continue;
        requests++;
        if (this.closed.includes(out.to.ip)) continue;
        peer.handleDatagram(now, out.bytes, { ip: '10.0.0.1', port: 50_000 }, false);
        echo.handleDatagram(now, peer.pollTransmit()!.bytes, out.to, false);
      }
    }
    return requests;
  }

  /** As a peer asks that has missed an answer. */
  askAside(ip: string): void {
    const peer = this.#pair.echoes[1]!;
    peer.ping(this.now, 'h0', () => undefined);
    peer.pollTransmit();
    this.echo.handleDatagram(this.now, peer.pollTransmit()!.bytes, { ip, port: 50_000 }, false);
  }

  notOpen(): string[] {
    return this.echo.status(this.now).flatMap(({ peer, state }) => (state === 'open' ? [] : peer));
  }
}

void t.test('a hundred peers are probed in turn, and a port that closes is detected', async (test) => {
  const host = new Hundred();
  test.equal(host.run(1_000), 100, 'new ones are asked at once');
  const perMinute = Array.from({ length: 20 }, () => host.run(60_000));
  test.ok(
    perMinute.every((requests) => requests >= 5 && requests <= 30),
    `a minute: ${perMinute.join(' ')}`,
  );
  host.closed = ['10.0.1.7'];
  host.run(393_000);
  test.same(host.notOpen(), host.closed);
  host.closed = [];
  host.run(25_000);
  test.same(host.notOpen(), [], 'a closed one is asked more often');
});

void t.test('when one port closes, all other peers are probed soon', async (test) => {
  const host = new Hundred();
  host.run(500_000);
  host.closed = host.names;
  host.run(60_000);
  test.same(host.notOpen(), host.names);
});

for (const [sign, give] of [
  ['traffic without answers', (host: Hundred) => host.echo.doubt(host.now, '10.0.1.7')],
  ['a peer that missed an answer', (host: Hundred) => host.askAside('10.0.1.7')],
] as const) {
  void t.test(`${sign}: the port is probed early, at a limited rate`, async (test) => {
    const host = new Hundred();
    host.run(500_000);
    let requests = 0;
    for (let i = 0; i < 1_000; i++) {
      give(host);
      requests += host.run(20);
    }
    // The regular requests to the other peers count too, and their number varies.
    test.ok(requests <= 40, `${requests} requests for 1,000 signs`);
    host.closed = ['10.0.1.7'];
    give(host);
    host.run(9_000);
    test.same(host.notOpen(), host.closed);
  });
}

void t.test('one blocked source port is found, and stays reported until it passes', async (test) => {
  const pair = new Pair();
  pair.net.passes = (from, _, turn = 0) => from !== 0 || turn % 9 !== 5;
  pair.run(30_000);
  const changes = () => Array.from({ length: 3 }, () => pair.echoes[0]!.pollChange()?.state);
  pair.run(60_000);
  test.strictSame(changes(), ['open', 'silent', undefined], 'the sender does not blame its own data port');
  test.equal(pair.state(1), 'open');
  pair.net.passes = () => true;
  pair.run(8_000);
  test.equal(pair.state(0), 'open');
});

void t.test('a silent port is reported later if the peer or this host is slow', async (test) => {
  const reportedMs = (isPeerAwake: boolean, lagMs: number): number => {
    let now = 0;
    const lag = new Lag();
    const echo = new DataPathEcho({
      crypto: tunnelCrypto,
      rng: testRng(),
      wall: () => WALL,
      lag,
      pingByGossip: (_peer, _waitMs, onAnswer) => void (isPeerAwake && onAnswer(now)),
    });
    echo.setPeers(0, new Map([['h1', { addr: { ip: '10.0.0.2', port: PORT }, keyed: false }]]));
    while (echo.pollChange() === undefined && now < 60_000) {
      now = echo.nextDeadline();
      lag.note(now, lagMs);
      echo.handleDeadline(now);
    }
    return now;
  };
  test.ok(reportedMs(true, 0) <= 5_000);
  for (const ms of [reportedMs(false, 0), reportedMs(true, 1_000)])
    test.ok(ms > 15_000 && ms < 22_000, `${ms} ms`);
});

/** The peers that a host has blamed by `endMs`, if no data port answers. It notes a delay in each second. */
function blamed(
  peers: number,
  endMs: number,
  delayAt: (now: number) => number,
  answersGossip: (peer: string, now: number) => boolean,
): string[] {
  let now = 0;
  const lag = new Lag();
  lag.members = peers + 1;
  const echo = new DataPathEcho({
    crypto: tunnelCrypto,
    rng: testRng(),
    wall: () => WALL,
    lag,
    pingByGossip: (peer, _waitMs, onAnswer) => void (answersGossip(peer, now) && onAnswer(now)),
  });
  const ips = Array.from({ length: peers }, (_, i) => `10.1.0.${i}`);
  echo.setPeers(0, new Map(ips.map((ip) => [ip, { addr: { ip, port: PORT }, keyed: false }])));

  for (; now < endMs; now += 1_000) {
    lag.note(now, delayAt(now));
    echo.handleDeadline(now);
  }
  return echo.status(now).flatMap(({ peer, state }) => (state === 'silent' ? peer : []));
}

void t.test('a late host blames only the port of a peer that answers gossip', async (test) => {
  for (const peers of [2, 29, 40]) {
    const names = blamed(
      peers,
      120_000,
      () => 200,
      (peer) => peer === '10.1.0.1',
    );
    test.same(names, ['10.1.0.1'], `${peers} peers`);
  }
});

void t.test('among 30 hosts, a peer gets time to catch up after a delay of either host', async (test) => {
  const afterOwnDelay = (endMs: number): number =>
    blamed(
      29,
      endMs,
      (now) => (now === 0 ? 200 : 0),
      () => true,
    ).length;
  test.same([50_000, 90_000].map(afterOwnDelay), [0, 29]);

  const afterMissedPing = (endMs: number): number =>
    blamed(
      29,
      endMs,
      () => 0,
      (_peer, now) => now > 10_000,
    ).length;
  test.same([50_000, 90_000].map(afterMissedPing), [0, 29]);
});

void t.test(
  'among many peers, one that was slow gets time to catch up, and a prompt one none',
  async (test) => {
    let now = 0;
    const lag = new Lag();
    lag.members = 41;
    const echo = new DataPathEcho({
      lag,
      crypto: tunnelCrypto,
      rng: testRng(),
      wall: () => WALL,
      pingByGossip: (peer, _waitMs, onAnswer) =>
        void ((peer !== '10.1.0.0' || now > 10_000) && onAnswer(now)),
    });
    const ips = Array.from({ length: 40 }, (_, i) => `10.1.0.${i}`);
    echo.setPeers(0, new Map(ips.map((ip) => [ip, { addr: { ip, port: PORT }, keyed: false }])));
    const blamedAt = (ms: number): number => {
      for (; now < ms; now = echo.nextDeadline()) echo.handleDeadline(now);
      return echo.status(now).filter(({ state }) => state === 'silent').length;
    };
    test.strictSame([6_000, 80_000, 120_000].map(blamedAt), [39, 39, 40]);
  },
);

void t.test('the first requests to a thousand peers are spread over ten seconds', async (test) => {
  const host = new Hundred();
  const ips = Array.from({ length: 900 }, (_, i) => `10.1.${i >> 8}.${i & 255}`);
  host.echo.setPeers(0, new Map(ips.map((ip) => [ip, { addr: { ip, port: PORT }, keyed: false }])), []);
  test.ok(host.run(1_000) <= 200);
  host.run(9_000);
  test.same(host.notOpen(), []);
});
