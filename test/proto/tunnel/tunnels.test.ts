import { inspect } from 'node:util';
import t from 'tap';
import { testSeed } from '../../seed.ts';
import type { Test } from 'tap';
import { tunnelCryptoReady } from '../../../agent/platform/crypto/tunnel-crypto.ts';
import type { Address } from '../../../proto/env.ts';
import { TYPE } from '../../../proto/tunnel/messages.ts';
import type { TunnelTiming } from '../../../proto/tunnel/options.ts';
import { TunnelHost, agree, pskOf, staticKeysOf } from './host.ts';

await tunnelCryptoReady;

const ADDR_A: Address = { ip: '10.0.0.1', port: 4789 };
const ADDR_B: Address = { ip: '10.0.0.2', port: 4789 };
/** Start of the addresses of peers that never answer. */
const AWAY = '10.99.0.';

/** Two hosts on a line with a latency of a millisecond. Only A starts, so that the roles are certain. */
class Line {
  readonly a: TunnelHost;
  readonly b: TunnelHost;
  now = 0;
  /** False drops the message. */
  filter: (from: TunnelHost, bytes: Uint8Array) => boolean = () => true;
  readonly seen: { readonly from: TunnelHost; readonly bytes: Uint8Array }[] = [];

  constructor(timing: Partial<TunnelTiming> = {}) {
    this.a = new TunnelHost({ name: 'a', addr: ADDR_A, staticByte: 1, timing });
    this.b = new TunnelHost({ name: 'b', addr: ADDR_B, staticByte: 2, timing });
    this.a.tunnels.setPsks(0, [pskOf(9)]);
    this.b.tunnels.setPsks(0, [pskOf(9)]);
    this.b.setPeer(0, this.a);
    // Otherwise B's own attempt would be the first.
    this.b.poll();
    this.a.setPeer(0, this.b);
  }

  run(ms: number): void {
    const end = this.now + ms;
    for (;;) {
      this.#deliver();
      const next = Math.min(this.a.tunnels.nextDeadline(), this.b.tunnels.nextDeadline());
      if (next > end) break;
      this.now = Math.max(this.now, next);
      this.a.tunnels.handleDeadline(this.now);
      this.b.tunnels.handleDeadline(this.now);
    }
    this.now = end;
  }

  #deliver(): void {
    for (let wasIdle = false; !wasIdle;) {
      wasIdle = true;
      for (const [from, to] of [
        [this.a, this.b],
        [this.b, this.a],
      ] as const) {
        for (const { bytes, to: addr } of from.poll()) {
          if (addr.ip.startsWith(AWAY)) continue;
          wasIdle = false;
          this.seen.push({ from, bytes });
          this.now += 1;
          if (this.filter(from, bytes)) to.handle(this.now, bytes.slice(), from.addr);
        }
      }
    }
  }
}

const types = (line: Line): string =>
  line.seen.map(({ from, bytes }) => `${from.name}${bytes[0]}:${bytes.length}`).join(' ');

void t.test(
  'the responder of a handshake sends only after it has received a message of the session',
  (test) => {
    const line = new Line();
    line.filter = (_, bytes) => bytes[0] !== TYPE.keepalive;
    line.run(100);
    const [initiator, responder] = line.a.inUse.size === 1 ? [line.a, line.b] : [line.b, line.a];
    test.same(
      initiator.events.map(({ type }) => type),
      ['install', 'use'],
    );
    test.same(
      responder.events.map(({ type }) => type),
      ['install'],
      'it receives, no more',
    );
    test.equal(responder.encrypt(line.now, initiator.name, 'too early'), undefined);
    const datagram = initiator.encrypt(line.now, responder.name, 'first')!;
    responder.handle(line.now, datagram, initiator.addr);
    test.same(responder.received, ['first']);
    responder.poll();
    test.same(
      responder.events.map(({ type }) => type),
      ['install', 'use'],
      'a data message is as good as a keepalive',
    );
    initiator.handle(line.now, responder.encrypt(line.now, initiator.name, 'second')!, responder.addr);
    test.same(initiator.received, ['second']);
    test.ok(agree(line.a, line.b));
    test.match(line.a.status(line.now, 'b'), { state: 'established', rekeys: 0 });
    test.end();
  },
);

void t.test('no answer is longer than its request', (test) => {
  const line = new Line({ rekeyIntervalMs: 5_000 });
  line.run(30_000);
  test.match(types(line), /1:152 \w2:80 \w5:32 \w5:32/);
  const size = (type: number): Set<number> =>
    new Set(line.seen.filter(({ bytes }) => bytes[0] === type).map(({ bytes }) => bytes.length));
  test.same([...size(1), ...size(2), ...size(5)], [152, 80, 32]);
  test.ok(line.a.count('session:rekey') >= 5);
  test.end();
});

void t.test('a session is rekeyed at the first message limit, and ended at the second', (test) => {
  const line = new Line({ rekeyAfterMessages: 50, rejectAfterMessages: 80 });
  line.run(500);
  test.ok(agree(line.a, line.b));
  const first = line.a.inUse.get('b');
  for (let i = 0; i < 49; i++) line.a.encrypt(line.now, 'b', 'x');
  line.run(10_000);
  test.equal(line.a.inUse.get('b'), first);
  line.a.encrypt(line.now, 'b', 'x');
  line.run(10_000);
  test.not(line.a.inUse.get('b'), first, 'another');
  test.equal(line.a.count('session:rekey'), 1);
  line.run(20_000);
  test.equal(line.a.installed.size, 1);

  line.filter = () => false;
  for (let i = 0; i < 80; i++) line.a.encrypt(line.now, 'b', 'x');
  line.a.poll();
  test.equal(line.a.inUse.size, 0, 'nobody answers, but that many it must not be');
  test.equal(line.a.encrypt(line.now, 'b', 'x'), undefined);
  test.equal(line.a.count('session:used-up'), 1);
  line.filter = () => true;
  line.run(40_000);
  test.ok(agree(line.a, line.b));
  test.end();
});

void t.test('a changed interval applies to the session in use', (test) => {
  const line = new Line({ rekeyIntervalMs: 3_600_000 });
  line.run(60_000);
  test.equal(line.a.status(line.now, 'b').rekeys, 0);
  for (const { tunnels } of [line.a, line.b]) tunnels.setRekeyInterval(10_000);
  line.run(1_000);
  test.equal(line.a.status(line.now, 'b').rekeys, 1, 'it is older than that already');
  line.run(60_000);
  const { rekeys } = line.a.status(line.now, 'b');
  test.ok(rekeys >= 6 && rekeys <= 9, `${rekeys} more in a minute`);
  for (const { tunnels } of [line.a, line.b]) tunnels.setRekeyInterval(3_600_000);
  line.run(60_000);
  test.ok(line.a.status(line.now, 'b').rekeys <= rekeys + 1, 'and a longer one');
  test.end();
});

void t.test('a session ends some time after the other side is gone', (test) => {
  const line = new Line({ rekeyIntervalMs: 1_000_000 });
  line.run(1_000);
  test.ok(agree(line.a, line.b));
  line.filter = () => false;
  line.run(60_000);
  test.match(line.a.status(line.now, 'b'), { state: 'silent', lastError: 'no answer' });
  const before = line.seen.length;
  line.run(600_000);
  test.ok(line.seen.length - before < 2 * 30, 'at a slow pace');
  test.ok(line.seen.length - before > 2 * 15);
  line.run(2_000_000);
  test.match(line.a.status(line.now, 'b'), { state: 'handshake', ageMs: undefined });
  test.equal(line.a.installed.size, 0);
  test.equal(line.a.count('session:too-old'), 1);
  line.filter = () => true;
  line.run(40_000);
  test.ok(agree(line.a, line.b), 'and comes back by itself');
  test.end();
});

void t.test('keys are overwritten at the end and appear nowhere', (test) => {
  const line = new Line();
  line.run(500);
  const install = line.a.events.find((event) => event.type === 'install')!;
  if (install.type !== 'install') throw new Error('no session');
  const bytes = install.sendKey.reveal();
  const hex = Buffer.from(bytes).toString('hex');
  const shown = [
    JSON.stringify(install),
    inspect(install, { showHidden: true, depth: 9 }),
    inspect(line.a.tunnels, { showHidden: true, depth: 9 }),
    JSON.stringify(line.a.tunnels),
    String(install.sendKey),
  ].join('\n');
  test.notMatch(shown, hex);
  test.notMatch(shown, [...bytes.subarray(0, 6)].join(', '));
  test.notMatch(shown, [...bytes.subarray(0, 6)].join(','));
  line.a.tunnels.removePeer('b');
  test.ok(bytes.every((byte) => byte === 0));
  test.ok(install.receiveKey.reveal().every((byte) => byte === 0));
  line.a.poll();
  test.equal(line.a.installed.size, 0);
  test.equal(line.a.tunnels.nextDeadline(), Infinity, 'nothing goes on');
  test.same(line.a.tunnels.sessions(0), []);
  line.a.tunnels.removePeer('b');
  test.end();
});

void t.test('a session that ended before its events were polled is not reported', (test) => {
  const line = new Line();
  line.filter = () => false;
  line.run(30);
  for (const { from, bytes } of line.seen)
    (from === line.a ? line.b : line.a).tunnels.handleDatagram(line.now, bytes, from.addr);
  const answered = [line.a, line.b].filter((host) => host.count('out:response') === 1);
  test.equal(answered.length, 1, 'one of them gives way');
  const [host] = answered;
  host!.tunnels.removePeer(host === line.a ? 'b' : 'a');
  test.equal(host!.tunnels.pollSession(), undefined);
  test.end();
});

void t.test('setPeer: repeated calls change nothing; another key or name is another peer', (test) => {
  const line = new Line();
  line.run(500);
  const before = line.a.events.length;
  line.a.setPeer(line.now, line.b);
  line.run(100);
  test.equal(line.a.events.length, before);
  const addr = line.b.addr;
  line.a.tunnels.setPeer(line.now, 'b', { staticKey: staticKeysOf(77).publicKey, addr });
  line.a.poll();
  test.equal(line.a.installed.size, 0, 'the sessions were the other’s');
  line.a.setPeer(line.now, line.b);
  line.run(5_000);
  test.ok(agree(line.a, line.b));
  line.a.tunnels.setPeer(line.now, 'b2', { staticKey: line.b.staticKeys.publicKey, addr });
  test.same(
    line.a.tunnels.sessions(line.now).map(({ peer }) => peer),
    ['b2'],
  );
  test.equal(line.a.tunnels.setPeer(line.now, 'me', { staticKey: line.a.staticKeys.publicKey, addr }), false);
  test.equal(line.a.count('peer:own-key'), 1);
  test.throws(
    () => line.a.tunnels.setPeer(line.now, 'c', { staticKey: new Uint8Array(31), addr }),
    /32 bytes/,
  );
  test.end();
});

void t.test('a copy of a host at another address has separate sessions', (test) => {
  const line = new Line();
  line.run(500);
  test.ok(agree(line.a, line.b));
  const copy = new TunnelHost({
    name: 'copy',
    addr: { ip: '10.0.0.3', port: 4789 },
    seed: testSeed(0) + 9,
    staticByte: 2,
  });
  test.same(copy.staticKeys.publicKey, line.b.staticKeys.publicKey);
  copy.tunnels.setPsks(line.now, [pskOf(9)]);
  const before = line.a.events.length;
  line.a.setPeer(line.now, copy);
  copy.setPeer(line.now, line.a);
  copy.tunnels.handleDeadline(line.now + 50);
  const [initiation] = copy.poll();
  line.a.handle(line.now + 50, initiation!.bytes, copy.addr);
  const answer = line.a.poll().find(({ to, bytes }) => to.ip === copy.addr.ip && bytes[0] === TYPE.response);
  copy.handle(line.now + 51, answer!.bytes, line.a.addr);
  copy.poll();
  test.ok(copy.inUse.has('a'), 'the copy is answered');
  test.ok(
    line.a.events.slice(before).every(({ type, peer }) => type === 'install' && peer === 'copy'),
    'and nothing of the original is touched',
  );
  line.run(500);
  test.ok(agree(line.a, line.b));
  line.a.tunnels.removePeer('copy');
  line.a.poll();
  test.ok(agree(line.a, line.b), 'nor when the copy goes');
  test.end();
});

void t.test('an invalid static key is reported, and retried like a dead peer', (test) => {
  const line = new Line();
  line.a.tunnels.setPeer(0, 'zero', { staticKey: new Uint8Array(32), addr: { ip: '10.0.0.3', port: 1 } });
  line.run(300_000);
  test.equal(line.a.status(line.now, 'zero').lastError, 'unusable identity');
  test.ok(line.a.count('handshake:unusable') < 15);
  test.end();
});

void t.test('unknown peers and wrong addresses get no answer; both sides show the reason', (test) => {
  const line = new Line();
  const stranger = new TunnelHost({ name: 's', addr: ADDR_B, staticByte: 3 });
  stranger.tunnels.setPsks(0, [pskOf(9)]);
  stranger.setPeer(0, line.a);
  stranger.tunnels.handleDeadline(50);
  const [message] = stranger.poll();
  line.a.handle(60, message!.bytes, ADDR_B);
  test.equal(line.a.count('drop:unknown-identity'), 1);
  test.equal(line.a.status(60, 'b').lastError, 'identity unknown', 'the peer at that address');
  line.a.handle(60, message!.bytes, { ip: '10.7.7.7', port: 4789 });
  test.equal(line.a.count('drop:unknown-source'), 1);

  const third = new TunnelHost({ name: 't', addr: { ip: '10.0.0.3', port: 4789 }, staticByte: 4 });
  line.a.setPeer(60, third);
  line.b.tunnels.handleDeadline(50);
  const initiation = line.b.poll().find(({ bytes }) => bytes[0] === 1)!;
  line.a.handle(60, initiation.bytes, third.addr);
  test.equal(line.a.count('drop:wrong-address'), 1);
  test.equal(line.a.status(60, 'b').lastError, 'wrong address');
  test.ok(
    line.a.poll().every(({ bytes }) => bytes[0] === 1),
    'no answer',
  );
  line.a.handle(61, initiation.bytes, ADDR_B);
  test.equal(line.a.count('out:response'), 1, 'from the right one it is still good');
  test.end();
});

void t.test('every message with a changed byte is refused, and unchanged ones still work', (test) => {
  const kinds = new Map<number, number>();
  for (const type of [TYPE.initiation, TYPE.response, TYPE.keepalive]) touch(test, type, kinds);
  test.same([...kinds.keys()], [1, 2, 5]);
  test.end();
});

function touch(test: Test, type: number, kinds: Map<number, number>): void {
  const line = new Line();
  line.filter = (from, bytes) => {
    if (bytes[0] !== type || kinds.has(type)) return true;
    const to = from === line.a ? line.b : line.a;
    const before = [to.events.length, to.count('out:response'), to.installed.size].join(' ');
    for (let i = 0; i < bytes.length; i++) {
      const touched = bytes.slice();
      touched[i] = touched[i]! ^ 0x10;
      // mac2 is checked only under load.
      if (type === TYPE.initiation && i >= 136) continue;
      to.handle(line.now, touched, from.addr);
      const answers = to.poll().filter((answer) => answer.bytes[0] !== TYPE.initiation);
      if (answers.length > 0) test.fail(`type ${type}, byte ${i}: answered`);
    }
    kinds.set(type, bytes.length);
    test.equal([to.events.length, to.count('out:response'), to.installed.size].join(' '), before);
    return true;
  };
  line.run(20_000);
  test.ok(agree(line.a, line.b), `type ${type}`);
}

/** The two hosts have nineteen further peers each. */
function lineAmongTwenty(): Line {
  const line = new Line();
  for (let i = 10; i < 29; i++) {
    const peer = { staticKey: staticKeysOf(i).publicKey, addr: { ip: `${AWAY}${i}`, port: 4789 } };
    for (const host of [line.a, line.b]) host.tunnels.setPeer(0, `away-${i}`, peer);
  }
  line.run(60_000);
  return line;
}

void t.test(
  'among many peers an unused session is checked rarely, and its silence is found',
  async (test) => {
    const line = lineAmongTwenty();
    const before = line.a.count('out:keepalive');
    line.run(500_000);
    const keepalives = line.a.count('out:keepalive') - before;
    test.ok(keepalives >= 4 && keepalives <= 7, `${keepalives} keepalives`);
    line.filter = () => false;
    line.run(125_000);
    test.equal(line.a.status(line.now, 'b').state, 'silent');
  },
);

void t.test('a session that is used again is checked at once', async (test) => {
  const line = lineAmongTwenty();
  line.filter = () => false;
  line.a.encrypt(line.now, 'b', 'lost');
  line.run(6_000);
  test.same(
    [line.a.status(line.now, 'b').state, line.b.status(line.now, 'a').state],
    ['silent', 'established'],
  );
});
