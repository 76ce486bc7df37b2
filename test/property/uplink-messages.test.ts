/**
 * The wire formats that hosts behind a router have added: uplink messages, two enrolment messages, and a Meta
 * item.
 */
import { deepStrictEqual, ok } from 'node:assert';
import * as fc from 'fast-check';
import t from 'tap';
import { WireError, toHex } from '../../proto/bytes.ts';
import { decodeMessage, encodeMessage } from '../../proto/enrolment/messages.ts';
import type { Message } from '../../proto/enrolment/messages.ts';
import { RING_MAX } from '../../proto/memberlist/keyring.ts';
import { FINGERPRINT_BYTES } from '../../proto/secret-key.ts';
import { isStandIn } from '../../proto/stand-in.ts';
import { decodeMeta, encodeMeta, shownAddress } from '../../proto/swim/meta.ts';
import type { OverlaydMeta } from '../../proto/swim/meta.ts';
import { BODY_MAX_BYTES, decodeUplinkMessage, encodeUplinkMessage } from '../../proto/uplink/messages.ts';
import type { UplinkMessage } from '../../proto/uplink/messages.ts';
import { testSeed } from '../seed.ts';

const RUNS = { seed: testSeed(), numRuns: 500 };
const PEER = { ip: '127.200.0.1', port: 7946 };
const LEAST = { stateProtocolMin: 1, stateProtocolMax: 1, epoch: 1n };

const bytes = fc.uint8Array({ maxLength: 40 });
const port = fc.integer({ min: 1, max: 0xffff });
const count = fc.nat({ max: 2 ** 31 - 1 });
const standIn = fc
  .tuple(fc.integer({ min: 128, max: 255 }), fc.nat(255), fc.nat(255), port)
  .map(([b, c, d, own]) => ({ ip: `127.${b}.${c}.${d}`, port: own }));
const peer = fc.option(standIn, { nil: undefined });
const uplinkMessage = fc
  .oneof(
    fc.record({ type: fc.constant('ack'), bytes: count }),
    fc.record({ type: fc.constant('no-route'), peer: standIn }),
    fc.record({ type: fc.constant('packet'), peer, body: bytes }),
    fc.record({
      type: fc.constantFrom('open', 'accept', 'data', 'end'),
      peer,
      id: count,
      isFromDialler: fc.boolean(),
      body: bytes,
    }),
  )
  .map((message): UplinkMessage => ({ ...message }));

/** Undefined for a WireError. Any other error fails the test. */
function attempt<T>(decode: () => T): T | undefined {
  try {
    return decode();
  } catch (error) {
    if (error instanceof WireError) return undefined;
    throw error;
  }
}

void t.test('the messages of an uplink have fixed bytes', async (t) => {
  const stream = { peer: undefined, id: 3, isFromDialler: false, body: new Uint8Array(0) };
  const messages: UplinkMessage[] = [
    { type: 'ack', bytes: 300 },
    { type: 'packet', peer: PEER, body: Uint8Array.of(9) },
    { ...stream, type: 'open', isFromDialler: true },
    ...(['accept', 'data', 'end'] as const).map((type) => ({ ...stream, type })),
    { type: 'no-route', peer: PEER },
  ];
  t.same(
    messages.map((message) => toHex(encodeUplinkMessage(message))),
    ['00ac02', '417fc800018a3e09', '8203', '0303', '0403', '0503', '467fc800018a3e'],
  );
  t.equal(toHex(encodeMessage({ type: 'uplink-request', port: 7946 })), '118a3e');
  t.equal(toHex(encodeMessage({ type: 'uplink', bytes: Uint8Array.of(9) })), '1209');
  t.equal(decodeUplinkMessage(Uint8Array.of(0x47, 1)), undefined, 'a later type is skipped');
});

void t.test('every uplink message is read as it was written', async () => {
  await fc.assert(
    fc.property(uplinkMessage, (message) =>
      deepStrictEqual(decodeUplinkMessage(encodeUplinkMessage(message)), message),
    ),
    RUNS,
  );
});

void t.test('arbitrary and damaged bytes give a valid uplink message or a WireError', async () => {
  const damaged = fc
    .tuple(uplinkMessage, fc.nat(9), fc.nat(255), fc.nat(20))
    .map(([message, at, byte, length]) =>
      encodeUplinkMessage(message)
        .fill(byte, at, at + 1)
        .slice(0, length),
    );
  await fc.assert(
    fc.property(fc.oneof(bytes, damaged), (input) => {
      const message = attempt(() => decodeUplinkMessage(input));
      if (message === undefined) return;
      if (message.type !== 'ack' && message.peer !== undefined)
        ok(isStandIn(message.peer.ip) && message.peer.port > 0);
      deepStrictEqual(decodeUplinkMessage(encodeUplinkMessage(message)), message);
    }),
    { ...RUNS, numRuns: 3_000 },
  );
});

void t.test('a message is refused if it is too long, or names a reachable host or port 0', async (t) => {
  const isRead = (to: typeof PEER, length: number): boolean =>
    attempt(() =>
      decodeUplinkMessage(encodeUplinkMessage({ type: 'packet', peer: to, body: new Uint8Array(length) })),
    ) !== undefined;
  t.ok(isRead(PEER, BODY_MAX_BYTES));
  t.notOk(isRead(PEER, BODY_MAX_BYTES + 1));
  t.notOk(isRead({ ...PEER, ip: '127.0.0.1' }, 1));
  t.notOk(isRead({ ...PEER, port: 0 }, 1));
  t.throws(() => decodeMessage(encodeMessage({ type: 'uplink-request', port: 0 })), WireError);
});

void t.test(
  'the enrolment messages of an uplink are read as written, and other bytes give at most a WireError',
  async () => {
    const message = fc.oneof(
      port.map((own): Message => ({ type: 'uplink-request', port: own })),
      bytes.map((body): Message => ({ type: 'uplink', bytes: body })),
    );
    await fc.assert(
      fc.property(message, bytes, (written, rest) => {
        const encoded = encodeMessage(written);
        deepStrictEqual(decodeMessage(encoded), written);
        const read = attempt(() => decodeMessage(Uint8Array.of(encoded[0]!, ...rest)));
        if (read?.type === 'uplink-request') ok(read.port > 0 && read.port <= 0xffff);
      }),
      RUNS,
    );
  },
);

void t.test(
  "the router's address in Meta is read as written, and ignored if it has a wrong length",
  async () => {
    await fc.assert(
      fc.property(fc.ipV4(), bytes, (routerIp, value) => {
        deepStrictEqual(decodeMeta(encodeMeta({ ...LEAST, routerIp })), { ...LEAST, routerIp });
        const read = decodeMeta(Uint8Array.of(...encodeMeta(LEAST), 11, value.length, ...value))!;
        return (read.routerIp !== undefined) === [4, 16].includes(value.length);
      }),
      RUNS,
    );
  },
);

void t.test('all Meta items that a host announces fit 512 bytes together', async (t) => {
  const ip = '2001:db8::1';
  // The agent announces no zone, and at most 48 source ports (agent/cluster/peers/hole-puncher.ts).
  const largest: Required<Omit<OverlaydMeta, 'zone'>> = {
    ...LEAST,
    vtep: { ip, port: 4789 },
    localIp: ip,
    routerIp: ip,
    capabilities: 0xffff_ffff,
    sourcePorts: Array.from({ length: 48 }, (_, i) => 50_000 + i),
    fastPathPort: 4799,
    keys: Array.from({ length: RING_MAX }, () => 'ab'.repeat(FINGERPRINT_BYTES)),
    relocation: { count: 1, signature: new Uint8Array(64) },
    version: 'x'.repeat(32),
  };
  const encoded = encodeMeta(largest);
  t.ok(encoded.length <= 512, `${encoded.length} bytes`);
  t.same(decodeMeta(encoded), largest);
});

void t.test("users see the router's address or the local address in place of a stand-in", async (t) => {
  const shown = (ip: string, items: Partial<OverlaydMeta>): string =>
    shownAddress({ addr: { ip, port: 7946 }, meta: encodeMeta({ ...LEAST, ...items }) });
  const [localIp, routerIp] = ['192.168.1.10', '198.51.100.1'];
  t.equal(shown(PEER.ip, { localIp, routerIp }), routerIp);
  t.equal(shown(PEER.ip, { localIp }), localIp);
  t.equal(shown('203.0.113.1', { localIp, routerIp }), '203.0.113.1');
});
