/** The probes of the fast path's port, on a virtual clock. */
import t from 'tap';
import { bytesToIp } from '../../../proto/address.ts';
import { viewOf } from '../../../proto/bytes.ts';
import { causeOfBlock } from '../../../proto/fast-path/causes.ts';
import { PROBE_CHECKSUM, PROBE_DESTINATION_AT, probeRequest } from '../../../proto/fast-path/frames.ts';
import { FastPathProbes } from '../../../proto/fast-path/probes.ts';
import { testRng } from '../../seed.ts';

const B = { ip: 'fd00::b', frameBytes: 1_444 };
const PAYLOAD_AT = 62;
const STEP_MS = 10;

/** One prober, and a network that answers requests while `isOpen` holds for them. */
class Scene {
  readonly probes = new FastPathProbes(testRng());
  readonly sent: Uint8Array[] = [];
  readonly states: string[] = [];
  now = 0;
  delayMs = 0;
  isOpen: (request: Uint8Array) => boolean = () => true;
  busyPeers = ['b'];
  traffic = { bytes: 10_000, everyMs: STEP_MS };
  #inFlight: { readonly dueMs: number; readonly request: Uint8Array }[] = [];

  constructor() {
    this.probes.setPeer(0, 'b', B);
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.now += STEP_MS) {
      if (this.now % this.traffic.everyMs === 0)
        for (const peer of this.busyPeers) this.probes.noteTraffic(this.now, peer, this.traffic.bytes);
      if (this.probes.nextDeadline() <= this.now) this.probes.handleDeadline(this.now);
      for (let request = this.probes.pollTransmit(); request; request = this.probes.pollTransmit()) {
        this.sent.push(request);
        if (this.isOpen(request)) this.#inFlight.push({ dueMs: this.now + this.delayMs, request });
      }
      for (const { request } of this.#inFlight.filter(({ dueMs }) => dueMs <= this.now)) this.answer(request);
      this.#inFlight = this.#inFlight.filter(({ dueMs }) => dueMs > this.now);
      for (let change = this.probes.pollChange(); change; change = this.probes.pollChange())
        if (change.peer === 'b') this.states.push(change.state);
    }
  }

  answer(request: Uint8Array): boolean {
    const ip = bytesToIp(request.subarray(PROBE_DESTINATION_AT, PROBE_DESTINATION_AT + 16)) ?? '';
    return this.probes.handleResponse(this.now, ip, request.subarray(PAYLOAD_AT));
  }
}

void t.test('a request is a full-size UDP frame whose checksum the kernel can finish', async (test) => {
  for (const ip of ['192.0.2.255', 'ffff:ffff::ffff']) {
    const frame = probeRequest(ip, 1_464, 0xdead_beef);
    const view = viewOf(frame);
    const sum = (from: number, to: number, initial: number): number => {
      let total = initial;
      for (let at = from; at < to; at += 2) total += view.getUint16(at);
      return total % 0xffff;
    };
    const { start, offset } = PROBE_CHECKSUM;
    test.same([frame.length, view.getUint16(18), view.getUint16(start + 4)], [1_464, 1_410, 1_410]);
    view.setUint16(start + offset, 0xffff - sum(start, frame.length, 0));
    test.equal(sum(22, frame.length, 17 + 1_410), 0, ip);
  }
});

void t.test('a peer is probed at its first traffic, and not without traffic', async (test) => {
  const scene = new Scene();
  scene.busyPeers = [];
  scene.run(60_000);
  test.same([scene.sent.length, scene.probes.nextDeadline()], [0, Infinity]);
  scene.busyPeers = ['b'];
  scene.run(STEP_MS);
  test.same(scene.states, ['probing', 'active']);
  test.equal(scene.sent[0]?.length, B.frameBytes);
  scene.busyPeers = [];
  scene.run(31_000);
  test.same([scene.probes.state('b'), scene.probes.nextDeadline()], ['idle', Infinity]);
});

void t.test('a lost first probe is repeated within a fraction of a second', async (test) => {
  const scene = new Scene();
  scene.isOpen = () => scene.sent.length > 2;
  scene.run(400);
  test.equal(scene.probes.state('b'), 'active');
});

void t.test('a closed port is given up within 3 s, and used again when it opens', async (test) => {
  const scene = new Scene();
  scene.run(STEP_MS);
  scene.isOpen = () => false;
  scene.run(2_600);
  test.equal(scene.probes.state('b'), 'blocked');
  const before = scene.sent.length;
  scene.run(60_000);
  const sizes = scene.sent.slice(before).map(({ length }) => length);
  test.ok(sizes.filter((bytes) => bytes === B.frameBytes).length <= 13, 'a blocked path is probed rarely');
  test.ok(sizes.length <= 26, 'each round has one more probe, which is small');
  scene.isOpen = () => true;
  scene.run(5_100);
  test.same(scene.states, ['probing', 'active', 'blocked', 'active']);
});

void t.test('light traffic gets few full-size probes, and a transfer gets one at once', async (test) => {
  const scene = new Scene();
  scene.traffic = { bytes: 1_000, everyMs: 1_000 };
  scene.run(100_000);
  const bytes = scene.sent.reduce((sum, { length }) => sum + length, 0);
  test.ok(bytes < 10_000, `${bytes} bytes of requests beside 100 kB`);
  test.same(scene.states, ['probing', 'active'], 'small checks set no limit');

  scene.isOpen = (request) => request.length <= 1_200;
  scene.traffic = { bytes: 10_000, everyMs: STEP_MS };
  scene.run(2_600);
  test.equal(scene.probes.limitBytes('b'), 1_200);
});

void t.test('a closed port is given up in time beside small or sparse packets', async (test) => {
  for (const [everyMs, withinMs] of [
    [200, 2_600],
    [1_000, 4_600],
  ] as const) {
    const scene = new Scene();
    scene.traffic = { bytes: 100, everyMs };
    scene.run(10_010);
    scene.isOpen = () => false;
    scene.run(withinMs);
    test.equal(scene.probes.state('b'), 'blocked', `a packet every ${everyMs} ms`);
  }
});

void t.test('with thousands of busy peers a closed port is still given up within 5 s', async (test) => {
  const scene = new Scene();
  for (let i = 1; i < 2_000; i++) {
    scene.probes.setPeer(0, `peer-${i}`, { ip: `fd00::1:${i.toString(16)}`, frameBytes: 100 });
    scene.busyPeers.push(`peer-${i}`);
  }
  scene.run(STEP_MS);
  scene.busyPeers = [];
  scene.isOpen = (request) => request[PROBE_DESTINATION_AT + 13] === 1;
  scene.run(4_900);
  test.equal(scene.probes.state('b'), 'blocked');
  test.ok(scene.sent.length < 4_100, 'the interval has grown');
});

void t.test('loss, slow responses and a stalled host do not end an active path', async (test) => {
  const scene = new Scene();
  scene.run(STEP_MS);
  scene.isOpen = () => scene.sent.length % 4 === 0;
  scene.run(20_000);
  scene.isOpen = () => true;
  scene.run(1_000);
  scene.delayMs = 1_500;
  scene.run(20_000);
  scene.now += 20_000;
  scene.run(5_000);
  test.same(scene.states, ['probing', 'active']);
});

void t.test('a larger size or a new address must be proven again', async (test) => {
  const scene = new Scene();
  scene.run(STEP_MS);
  scene.isOpen = (request) => request.length <= 1_300;
  scene.probes.setPeer(scene.now, 'b', { ...B, frameBytes: 1_300 });
  scene.run(10_000);
  test.same(scene.states, ['probing', 'active'], 'a smaller size needs no proof');
  const small = scene.sent.at(-1)!;
  scene.probes.setPeer(scene.now, 'b', B);
  test.equal(scene.probes.state('b'), 'probing');
  test.notOk(scene.answer(small), 'a response to a smaller probe proves nothing');
  scene.run(4_000);
  test.equal(scene.probes.limitBytes('b'), 1_300);
  for (const frameBytes of [1_320, 1_350]) scene.probes.setPeer(scene.now, 'b', { ...B, frameBytes });
  test.same([scene.probes.state('b'), scene.probes.limitBytes('b')], ['active', 1_300], 'the limit stays');
  scene.probes.setPeer(scene.now, 'b', { ...B, frameBytes: 1_300 });
  test.same([scene.probes.state('b'), scene.probes.limitBytes('b')], ['active', undefined]);
  scene.probes.setPeer(scene.now, 'b', { ip: 'fd00::c', frameBytes: 1_200 });
  test.equal(scene.probes.state('b'), 'probing', 'the peer has moved');
  scene.run(STEP_MS);
  scene.probes.restart(scene.now);
  test.equal(scene.probes.state('b'), 'probing', 'this host has moved');
});

void t.test('a peer that returns only smaller probes gets frames of exactly that size', async (test) => {
  for (const largest of [70, 71, 1_093, 1_364, 1_443]) {
    const scene = new Scene();
    scene.isOpen = (request) => request.length <= largest;
    scene.run(1_000);
    test.equal(scene.probes.limitBytes('b'), largest);
    const before = scene.sent.length;
    scene.run(20_000);
    test.same(scene.states, ['probing', 'active']);
    test.ok(scene.sent.length - before <= 45, 'the search has ended');
  }
});

void t.test('the limit of an active path follows the largest probe that returns', async (test) => {
  const scene = new Scene();
  scene.run(STEP_MS);
  for (const largest of [900, 500, 1_200, B.frameBytes]) {
    scene.isOpen = (request) => request.length <= largest;
    scene.run(6_000);
    test.equal(scene.probes.limitBytes('b') ?? B.frameBytes, largest);
  }
  test.notOk(scene.states.includes('blocked'));
});

void t.test('a port that closes during a search is blocked, and recovers', async (test) => {
  const scene = new Scene();
  scene.isOpen = (request) => request.length <= 1_000 && scene.sent.length < 15;
  scene.run(5_000);
  test.same([scene.probes.state('b'), scene.probes.limitBytes('b')], ['blocked', undefined]);
  test.same([scene.probes.takeDoubtful(), scene.probes.takeDoubtful()], [['b'], []]);
  scene.isOpen = () => true;
  scene.run(5_100);
  test.same([scene.probes.state('b'), scene.probes.limitBytes('b')], ['active', undefined]);
});

void t.test('the cause of a block follows from the device and the counters', async (test) => {
  const before = { isUp: true, sentPackets: 10, badProbes: 3 };
  const changes = [{ isUp: false }, {}, { sentPackets: 12, badProbes: 4 }, { sentPackets: 12 }];
  test.same(
    changes.map((change) => causeOfBlock(before, { ...before, ...change })),
    ['device-down', 'not-sent', 'bad-checksum', 'no-response'],
  );
});

void t.test('only a response from the peer to a current probe counts', async (test) => {
  const scene = new Scene();
  scene.isOpen = () => false;
  scene.run(STEP_MS);
  const request = scene.sent[0]!;
  const payload = request.subarray(PAYLOAD_AT);
  const wrong = [
    new Uint8Array(0),
    payload.subarray(0, 7),
    payload.map((byte, at) => byte ^ Number(at === 7)),
  ];
  for (const bytes of wrong) test.notOk(scene.probes.handleResponse(scene.now, B.ip, bytes));
  test.notOk(scene.probes.handleResponse(scene.now, 'fd00::c', payload));
  test.ok(scene.answer(request));
  test.notOk(scene.answer(request), 'a duplicate');
  scene.run(600);
  scene.probes.removePeer('b');
  test.notOk(scene.answer(scene.sent.at(-1)!), 'a removed peer');
  test.same([scene.probes.state('b'), scene.probes.nextDeadline()], [undefined, Infinity]);
});
