/** Reading the addresses of a DNS response. The soak suite fuzzes it with a new seed in each run. */
import { isDeepStrictEqual } from 'node:util';
import * as fc from 'fast-check';
import t from 'tap';
import { bytesToIp } from '../../../proto/address.ts';
import { readAddresses, readTargets } from '../../../proto/names/message.ts';
import { testSeed } from '../../seed.ts';
import { IS_SOAK } from '../../soak.ts';
import { TYPES, query } from './dns-messages.ts';

const CNAME = 5;
const settings = { seed: testSeed(), numRuns: IS_SOAK ? 200_000 : 300 };

interface ResourceRecord {
  readonly owner: readonly number[];
  readonly type: number;
  readonly kind: number;
  readonly ttl: number;
  readonly data: Uint8Array;
}

function bytesOf({ owner, type, kind, ttl, data }: ResourceRecord): Buffer {
  const fields = Buffer.alloc(10);
  fields.writeUInt16BE(type, 0);
  fields.writeUInt16BE(kind, 2);
  fields.writeUInt32BE(ttl, 4);
  fields.writeUInt16BE(data.length, 8);
  return Buffer.concat([Buffer.from(owner), fields, data]);
}

function response(answers: readonly ResourceRecord[], additional: readonly ResourceRecord[] = []): Buffer {
  const head = query('api.example.com', 'A');
  head.writeUInt16BE(0x8180, 2);
  head.writeUInt16BE(answers.length, 6);
  head.writeUInt16BE(additional.length, 10);
  return Buffer.concat([head, ...[...answers, ...additional].map(bytesOf)]);
}

function addressesOf(answers: readonly ResourceRecord[]): unknown[] {
  return answers.flatMap(({ type, kind, ttl, data }) =>
    kind === 1 && ((type === TYPES.A && data.length === 4) || (type === TYPES.AAAA && data.length === 16))
      ? { ip: bytesToIp(data), ttlSeconds: ttl < 2 ** 31 ? ttl : 0 }
      : [],
  );
}

const record = fc.record({
  // A pointer, the root, a whole name, a label before a pointer, and a pointer to itself.
  owner: fc.constantFrom([0xc0, 12], [0], [1, 97, 2, 98, 99, 0], [3, 119, 119, 119, 0xc0, 16], [0xc0, 33]),
  type: fc.constantFrom(TYPES.A, TYPES.A, TYPES.AAAA, TYPES.AAAA, CNAME, TYPES.TXT),
  kind: fc.constantFrom(1, 1, 1, 3),
  ttl: fc.nat(2 ** 32 - 1),
  data: fc
    .constantFrom(4, 4, 16, 16, 0, 5, 40)
    .chain((length) => fc.uint8Array({ minLength: length, maxLength: length })),
});
const records = fc.array(record, { maxLength: 8 });
const A = { owner: [0xc0, 12], type: TYPES.A, kind: 1, ttl: 60, data: Uint8Array.of(192, 0, 2, 7) };

void t.test('only the address records of the answer section count', async (test) => {
  const property = fc.property(records, records, (answers, additional) =>
    isDeepStrictEqual(readAddresses(response(answers, additional)), addressesOf(answers)),
  );
  await test.resolves(fc.assert(property, settings));
});

void t.test('a response that is cut short gives the addresses of its whole records', async (test) => {
  const property = fc.property(records, fc.nat(), (answers, at) => {
    const bytes = response(answers);
    const length = at % bytes.length;
    const whole = answers.filter((_, index) => response(answers.slice(0, index + 1)).length <= length);
    return isDeepStrictEqual(readAddresses(bytes.subarray(0, length)), addressesOf(whole));
  });
  await test.resolves(fc.assert(property, settings));
});

void t.test('damaged bytes give no exception, and no address that they do not contain', async (test) => {
  const edits = fc.array(fc.tuple(fc.nat(), fc.oneof(fc.nat(255), fc.constantFrom(0, 0x3f, 0xc0, 0xff))));
  const property = fc.property(records, edits, fc.uint8Array(), (answers, changes, tail) => {
    const bytes = Buffer.concat([response(answers), tail]);
    for (const [at, value] of changes) bytes[at % bytes.length] = value;
    const contained = (ip: string): boolean =>
      bytes.some((_, at) => [4, 16].some((length) => bytesToIp(bytes.subarray(at, at + length)) === ip));
    readTargets(bytes, 8);
    return readAddresses(bytes).every(({ ip, ttlSeconds }) => ttlSeconds >= 0 && contained(ip));
  });
  await test.resolves(fc.assert(property, settings));
});

void t.test('the target of a CNAME or SRV record may be compressed', async (test) => {
  const withData = (type: number, ...data: number[]) => ({ ...A, type, data: Uint8Array.from(data) });
  // The RDATA of the first record is at the offset 45, so its pointer is a loop.
  const answers = [
    withData(CNAME, 0xc0, 45),
    withData(CNAME, 1, 0x41, 0xc0, 16),
    A,
    withData(TYPES.SRV, 0, 1, 0, 1, 0, 80, 1, 0x62, 1, 0x63, 0),
    withData(CNAME, 0xc0, 255),
  ];
  test.strictSame(readTargets(response(answers), 8), [
    { type: CNAME, target: 'a.example.com' },
    { type: TYPES.SRV, target: 'b.c' },
  ]);
});

void t.test('a failure, a query and another opcode have no addresses', async (test) => {
  test.strictSame(readAddresses(response([A])), [{ ip: '192.0.2.7', ttlSeconds: 60 }]);
  for (const flags of [0x8183, 0x8182, 0x0100, 0xa980]) {
    const bytes = response([A]);
    bytes.writeUInt16BE(flags, 2);
    test.strictSame(readAddresses(bytes), [], `the flags are ${flags.toString(16)}`);
  }
});
