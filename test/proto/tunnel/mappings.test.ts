/**
 * How a reachable host learns the mapping of a peer behind a port-translating router, and how that peer keeps
 * it.
 */
import t from 'tap';
import { tunnelCryptoReady } from '../../../agent/platform/crypto/tunnel-crypto.ts';
import type { Address } from '../../../proto/env.ts';
import { isSameAddress } from '../../../proto/swim/peer.ts';
import { FloodGate } from '../../../proto/tunnel/flood-gate.ts';
import { TYPE } from '../../../proto/tunnel/messages.ts';
import { TunnelHost, agree, pskOf } from './host.ts';
import { testSeed } from '../../seed.ts';

await tunnelCryptoReady;

const SERVER: Address = { ip: '203.0.113.1', port: 4789 };
const STAND_IN: Address = { ip: '127.200.0.1', port: 4789 };
const MAPPING: Address = { ip: '198.51.100.1', port: 40_000 };
const NEW_MAPPING: Address = { ip: '198.51.100.2', port: 50_000 };
const STRANGER: Address = { ip: '192.0.2.66', port: 666 };
const HOUR_MS = 3_600_000;
const YEAR_MS = 8_766 * HOUR_MS;

/**
 * A server and a host at home, without latency. The server sends to the mapping that it has learnt, as the
 * agent does.
 */
class RouterLine {
  server!: TunnelHost;
  home: TunnelHost;
  now = 0;
  /** The source that the router gives to the datagrams from home. */
  source = MAPPING;
  isCut = false;
  /** The mappings that the server has reported since its start. */
  mappings: Address[] = [];
  readonly fromHome: { readonly atMs: number; readonly bytes: Uint8Array }[] = [];
  readonly #serverKey: number;

  constructor({ homeKey = 1, serverKey = 2, keepsMapping = true } = {}) {
    this.#serverKey = serverKey;
    this.home = new TunnelHost({ name: 'home', addr: STAND_IN, staticByte: homeKey });
    this.startServer();
    this.home.tunnels.setPsks(0, [pskOf(9)]);
    this.setKeepsMapping(keepsMapping);
  }

  setKeepsMapping(keepsMapping: boolean): void {
    const staticKey = this.server.staticKeys.publicKey;
    this.home.tunnels.setPeer(this.now, 'server', { staticKey, addr: SERVER, keepsMapping });
  }

  restartHome(clockErrorMs: number): void {
    const staticByte = this.home.staticKeys.secretKey[0]!;
    this.home = new TunnelHost({
      name: 'home',
      addr: STAND_IN,
      seed: testSeed(0) + this.now + 8,
      staticByte,
    });
    this.home.clockErrorMs = clockErrorMs;
    this.home.tunnels.setPsks(this.now, [pskOf(9)]);
    this.setKeepsMapping(true);
  }

  startServer(clockErrorMs = 0): void {
    const { now } = this;
    const clock = { nowMs: now, wallMs: 1_800_000_000_000 + now + clockErrorMs };
    this.server = new TunnelHost({
      name: 'server',
      addr: SERVER,
      seed: testSeed(0) + now + 7,
      staticByte: this.#serverKey,
      ...clock,
    });
    this.server.tunnels.setPsks(now, [pskOf(9)]);
    this.server.setPeer(now, this.home);
    this.mappings = [];
  }

  run(ms: number): this {
    const end = this.now + ms;
    for (;;) {
      while (this.#deliver());
      const next = Math.min(this.server.tunnels.nextDeadline(), this.home.tunnels.nextDeadline());
      if (next > end) break;
      this.now = Math.max(this.now, next);
      for (const { tunnels } of [this.server, this.home]) tunnels.handleDeadline(this.now);
    }
    this.now = end;
    return this;
  }

  /** Returns the mapping that the datagram reveals to the server. */
  inject(bytes: Uint8Array, from: Address): Address | undefined {
    this.server.handle(this.now, bytes, from);
    return this.server.tunnels.pollMapping()?.addr;
  }

  /** A fresh keepalive from home that the server has not received. */
  keepalive(): Uint8Array {
    this.home.tunnels.doubt(this.now, 'server');
    return this.home.poll()[0]!.bytes;
  }

  /** The pauses between the messages of one type from home. */
  pausesMs(type: number, sinceMs: number): number[] {
    const times = this.fromHome.flatMap(({ atMs, bytes }) =>
      bytes[0] === type && atMs >= sinceMs ? atMs : [],
    );
    return [...times, this.now].map((atMs, i) => atMs - (times[i - 1] ?? sinceMs));
  }

  #deliver(): boolean {
    const outbound = this.home.poll().filter(({ to }) => isSameAddress(to, SERVER));
    for (const { bytes } of outbound) {
      this.fromHome.push({ atMs: this.now, bytes });
      const mapping = this.isCut ? undefined : this.inject(bytes, this.source);
      if (mapping !== undefined) this.mappings.push(mapping);
    }
    const inbound = this.server.poll();
    for (const { to, bytes } of inbound) {
      const real = isSameAddress(to, STAND_IN) ? (this.mappings.at(-1) ?? to) : to;
      if (!this.isCut && isSameAddress(real, this.source)) this.home.handle(this.now, bytes, SERVER);
    }
    return outbound.length + inbound.length > 0;
  }
}

/** Starts a handshake at once, and returns the initiation. */
function initiationOf(line: RouterLine, host: TunnelHost, peer: string): Uint8Array {
  host.tunnels.renew(line.now, peer);
  host.tunnels.handleDeadline((line.now += 25));
  return host.poll().find(({ bytes }) => bytes[0] === TYPE.initiation)!.bytes;
}

void t.test(
  'an initiation is answered at its source, and only the keepalive after it reveals the mapping',
  async (t) => {
    const line = new RouterLine().run(2_000);
    t.same(line.mappings.at(-1), MAPPING);
    t.equal(line.inject(initiationOf(line, line.home, 'server'), NEW_MAPPING), undefined);
    const [response] = line.server.poll();
    t.same(response?.to, NEW_MAPPING);
    line.home.handle(line.now, response!.bytes, SERVER);
    t.same(line.inject(line.home.poll()[0]!.bytes, NEW_MAPPING), NEW_MAPPING);
    t.equal(line.home.tunnels.pollMapping(), undefined, 'a reachable peer has no mapping');
  },
);

void t.test('a response reveals the mapping once, and only if it is intact', async (t) => {
  const line = new RouterLine().run(2_000);
  line.home.handle(line.now, initiationOf(line, line.server, 'home'), SERVER);
  const response = line.home.poll()[0]!.bytes;
  t.equal(line.inject(response.with(20, response[20]! ^ 1), STRANGER), undefined);
  t.same(line.inject(response, NEW_MAPPING), NEW_MAPPING);
  t.equal(line.inject(response, STRANGER), undefined);
});

void t.test('a keepalive with any changed byte reveals nothing', async (t) => {
  const line = new RouterLine().run(1_000);
  const keepalive = line.keepalive();
  const forged = Array.from(keepalive, (byte, at) => line.inject(keepalive.with(at, byte ^ 1), STRANGER));
  t.same(forged.filter(Boolean), []);
  t.same(line.inject(keepalive, NEW_MAPPING), NEW_MAPPING);
});

void t.test('recorded messages reveal nothing, even after a restart of the receiver', async (t) => {
  const line = new RouterLine().run(20_000);
  const replay = (): unknown[] => line.fromHome.flatMap(({ bytes }) => line.inject(bytes, STRANGER) ?? []);
  t.same(replay(), []);
  line.startServer();
  t.same(replay(), []);
  t.equal(line.server.count('out:response'), 1, 'the recorded initiation has looked fresh');
  line.home.tunnels.renew(line.now, 'server');
  line.run(100);
  t.ok(agree(line.home, line.server));
  t.same(line.mappings, [MAPPING]);
});

void t.test('a keepalive that was held back reveals nothing after a later one', async (t) => {
  const line = new RouterLine().run(1_000);
  const held = line.keepalive();
  line.run(2_000);
  t.equal(line.inject(held, STRANGER), undefined);
});

void t.test('a keepalive that comes through a relay or from an IPv6 address reveals nothing', async (t) => {
  for (const from of [STAND_IN, { ip: '2001:db8::1', port: 4789 }]) {
    const line = new RouterLine().run(1_000);
    t.equal(line.inject(line.keepalive(), from), undefined);
    t.equal(line.server.poll().length, 1, 'the keepalive is answered');
  }
});

void t.test('the mapping of a peer that was removed is not reported', async (t) => {
  const line = new RouterLine().run(1_000);
  line.server.handle(line.now, line.keepalive(), NEW_MAPPING);
  line.server.tunnels.removePeer('home');
  t.equal(line.server.tunnels.pollMapping(), undefined);
});

void t.test('a peer without a stand-in is still accepted only at its address', async (t) => {
  const line = new RouterLine();
  const other = new TunnelHost({ name: 'other', addr: { ip: '127.200.0.2', port: 4789 }, staticByte: 3 });
  line.server.setPeer(0, other);
  line.server.setPeer(0, line.home, MAPPING);
  line.run(2_000);
  t.ok(agree(line.home, line.server));
  line.inject(line.keepalive(), STRANGER);
  line.inject(initiationOf(line, line.home, 'server'), STRANGER);
  t.same([line.server.count('drop:unknown-source'), line.server.count('drop:wrong-address')], [1, 1]);
  t.same([line.mappings, line.server.poll()], [[], []]);
});

for (const [homeKey, serverKey] of [
  [1, 2],
  [2, 1],
] as const)
  void t.test(
    `simultaneous initiations give one session at once if the host at home has key ${homeKey} of 2`,
    async (t) => {
      const line = new RouterLine({ homeKey, serverKey }).run(100);
      t.ok(agree(line.home, line.server), 'without a mapping');
      line.run(20_000);
      const before = line.home.inUse.get('server');
      const [outbound, inbound] = [
        initiationOf(line, line.home, 'server'),
        initiationOf(line, line.server, 'home'),
      ];
      line.inject(outbound, MAPPING);
      line.home.handle(line.now, inbound, SERVER);
      line.run(100);
      t.ok(agree(line.home, line.server), 'with a mapping');
      t.not(line.home.inUse.get('server'), before);
    },
  );

void t.test(
  'an idle host at home sends a keepalive about every 4 s, however many peers it has',
  async (t) => {
    const line = new RouterLine({ keepsMapping: false }).run(1_000);
    for (let i = 10; i < 20; i++)
      line.home.setPeer(
        line.now,
        new TunnelHost({ name: `h${i}`, addr: { ip: `10.0.0.${i}`, port: 4789 }, staticByte: i }),
      );
    line.run(40_000);
    line.setKeepsMapping(true);
    const { now } = line.run(1_000);
    const pauses = line.run(100_000).pausesMs(TYPE.keepalive, now).slice(1, -1);
    t.ok(Math.min(...pauses) >= 3_000 && Math.max(...pauses) <= 5_000, pauses.map(Math.round).join());
  },
);

void t.test('the server learns a new mapping within 5 s, and keeps the session', async (t) => {
  const line = new RouterLine().run(10_000);
  const session = line.server.inUse.get('home');
  line.source = NEW_MAPPING;
  t.same(line.run(5_000).mappings.at(-1), NEW_MAPPING);
  t.equal(line.server.inUse.get('home'), session);
});

void t.test(
  'the pauses between handshakes stay short during an outage only for a host that keeps a mapping',
  async (t) => {
    for (const keepsMapping of [true, false]) {
      const line = new RouterLine({ keepsMapping }).run(1_000);
      line.isCut = true;
      const longestMs = Math.max(...line.run(90_000).pausesMs(TYPE.initiation, 30_000));
      t.equal(longestMs <= 5_000, keepsMapping, `${Math.round(longestMs)} ms`);
    }
  },
);

void t.test('the host at home finds a restarted server within 10 s', async (t) => {
  const line = new RouterLine().run(10_000);
  line.startServer();
  t.same(line.run(10_000).mappings.at(-1), MAPPING);
  t.ok(agree(line.home, line.server));
});

void t.test(
  'unknown sources share one entry in the flood gate, so that they cannot fill its table',
  async (t) => {
    const line = new RouterLine().run(2_000);
    const admit = t.capture(FloodGate.prototype, 'admit', () => 'busy');
    const initiation = initiationOf(line, line.home, 'server');
    for (let i = 1; i <= 100; i++) line.inject(initiation, { ip: `192.0.2.${i}`, port: i });
    const sources = admit.args().map(([, , from]) => from.ip);
    t.same([sources.length, new Set(sources).size], [100, 1]);
  },
);

/** Whether a handshake that this host starts leads to a new session within 20 s. */
function renews(line: RouterLine, host: TunnelHost, peer: string): boolean {
  const before = host.inUse.get(peer);
  host.tunnels.renew(line.now, peer);
  line.run(20_000);
  return agree(line.home, line.server) && host.inUse.get(peer) !== before;
}

for (const [what, errorsMs] of [
  ['falls behind', [0, -HOUR_MS, -50 * YEAR_MS]],
  ['is far ahead and then right', [10 * YEAR_MS, 0, 0]],
  ['is beyond all timestamps and then right', [1_000 * YEAR_MS, 0]],
] as const)
  void t.test(`a session returns within 20 s after each restart with a clock that ${what}`, async (t) => {
    for (const homeKey of [1, 2])
      for (const restarted of [['home'], ['server'], ['home', 'server']])
        for (const downMs of [0, 70_000]) {
          const line = new RouterLine({ homeKey, serverKey: 3 - homeKey }).run(1_000);
          for (const errorMs of errorsMs)
            for (const name of restarted) {
              const step = `key ${homeKey}, ${name} of ${restarted.join()}, down ${downMs}, clock ${errorMs}`;
              line.isCut = true;
              line.run(downMs).isCut = false;
              line.source = { ...line.source, port: line.source.port + 1 };
              if (name === 'home') line.restartHome(errorMs);
              else line.startServer(errorMs);
              t.same(line.run(20_000).mappings.at(-1), line.source, step);
              t.ok(agree(line.home, line.server), step);
              // A server that is refused despite a working session catches up with the peer's next rekey.
              if (name === 'server') renews(line, line.server, 'home');
              t.ok(renews(line, line.home, 'server'), `the host at home can rekey: ${step}`);
              t.ok(renews(line, line.server, 'home'), `the server can rekey: ${step}`);
            }
        }
  });

void t.test('the first initiation after a correction of the clock is accepted', async (t) => {
  const line = new RouterLine().run(1_000);
  line.restartHome(-HOUR_MS);
  line.source = NEW_MAPPING;
  t.notOk(agree(line.run(100).home, line.server));
  line.home.clockErrorMs = 0;
  t.ok(agree(line.run(1_000).home, line.server));
});

for (const isCut of [false, true])
  void t.test(
    `replayed initiations move no mapping, end no session and are not amplified while the peer ${isCut ? 'is silent' : 'answers'}`,
    async (t) => {
      const line = new RouterLine().run(1_000);
      const recorded = Array.from({ length: 100 }, () => initiationOf(line, line.home, 'server'));
      t.ok(renews(line, line.home, 'server'));
      const [events, responses] = [line.server.events.length, line.server.count('out:response')];
      line.isCut = isCut;
      const sent = t.capture(line.server, 'poll', line.server.poll.bind(line.server));
      const gains = recorded.map((bytes) => {
        for (let i = 0; i < 3; i++) t.equal(line.inject(bytes, STRANGER), undefined);
        line.run(500);
        const transmits = sent().flatMap((call) => ('returned' in call ? call.returned : []));
        const reflected = transmits.filter(({ to }) => isSameAddress(to, STRANGER));
        for (const each of reflected) t.equal(line.inject(each.bytes, STRANGER), undefined);
        return reflected.reduce((sum, each) => sum + each.bytes.length, 0) / bytes.length;
      });
      t.equal(Math.max(...gains), isCut ? 1 : 0);
      t.equal(line.server.count('drop:stale-timestamp'), recorded.length);
      t.same([line.server.events.length, line.server.count('out:response')], [events, responses]);
      line.isCut = false;
      t.ok(agree(line.run(10_000).home, line.server));
      t.same(line.mappings.at(-1), MAPPING);
    },
  );

void t.test(
  'the initiations of an earlier run stay refused after a recovery from a slow clock',
  async (t) => {
    const line = new RouterLine().run(1_000);
    const recorded = initiationOf(line, line.home, 'server');
    t.ok(renews(line, line.home, 'server'));
    line.restartHome(-HOUR_MS);
    line.source = NEW_MAPPING;
    t.ok(agree(line.run(20_000).home, line.server));
    const refused = line.server.count('drop:stale-timestamp');
    line.inject(recorded, STRANGER);
    t.equal(line.server.count('drop:stale-timestamp'), refused + 1);
  },
);
