import * as fc from 'fast-check';
import t from 'tap';
import {
  REFUSALS,
  decodeRangeMessage,
  encodeAsk,
  encodeRefuse,
  isRangeMessage,
} from '../../../proto/ipam/ask.ts';
import { merge } from '../../../proto/ipam/block.ts';
import { ROLES } from '../../../proto/ipam/allocation.ts';
import type { AllocationRecord, ReplicaRecord } from '../../../proto/ipam/allocation.ts';
import {
  decodeAllocationRecord,
  decodeReplicaRecord,
  encodeAllocationRecord,
  encodeReplicaRecord,
  allocationKey,
  poolOfKey,
  replicaKey,
} from '../../../proto/ipam/records.ts';
import { WireError } from '../../../proto/bytes.ts';
import { widthOf } from '../../../proto/prefix.ts';
import type { Family } from '../../../proto/prefix.ts';
import { decodeMessage } from '../../../proto/state/wire/messages.ts';
import { testSeed } from '../../seed.ts';

/** Throws; property order and prototypes do not matter. */
function isSame(found: object, wanted: object): void {
  const text = (value: object): string =>
    JSON.stringify(value, (_, part: unknown) => {
      if (typeof part === 'bigint') return `${part}n`;
      const isPlain = typeof part === 'object' && part !== null && !Array.isArray(part);
      return isPlain ? Object.fromEntries(Object.entries(part).sort(([a], [b]) => (a < b ? -1 : 1))) : part;
    });
  if (text(found) !== text(wanted)) throw new Error(`${text(found)} is not ${text(wanted)}`);
}

const u32 = fc.integer({ min: 0, max: 0xffff_ffff });
const count = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });
const name = fc.string({ minLength: 1, maxLength: 20 });
const block = (family: Family) =>
  fc
    .tuple(
      fc.integer({ min: 0, max: widthOf(family) }),
      fc.bigInt({ min: 0n, max: (1n << BigInt(widthOf(family))) - 1n }),
    )
    .map(([bits, at]) => ({ base: (at >> BigInt(bits)) << BigInt(bits), bits }));
const backupHost = fc.record({ name, incarnation: u32, storeId: u32 });
const allocation = (family: Family) =>
  fc.record({
    rev: count,
    backupHosts: fc.array(backupHost, { maxLength: 2 }),
    own: fc.array(block(family), { maxLength: 9 }).map(merge),
    transfers: fc.array(
      fc.record({
        id: u32,
        block: block(family),
        to: name,
        incarnation: u32,
        session: count,
      }),
      { maxLength: 3 },
    ),
    accepted: fc.array(fc.record({ id: u32, donor: name, donorIncarnation: u32, donorRev: count }), {
      maxLength: 3,
    }),
    takenOver: fc.array(u32, { maxLength: 5 }),
    docker: fc.array(block(family), { maxLength: 2 }).map(merge),
  });
const lineage = fc.record({ atMs: count, origin: name });
const optionalFields = fc.record(
  {
    wantsRelease: fc.constant(true as const),
    census: fc.record({ id: u32, hash: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }), isAsking: fc.boolean() }),
  },
  { requiredKeys: [] },
);
const allocationRecord = (family: Family): fc.Arbitrary<AllocationRecord> =>
  fc
    .record({
      session: count,
      storeId: u32,
      incarnation: u32,
      lineage,
      role: fc.constantFrom(...ROLES),
      committedRev: count,
      freeBits: fc.integer({ min: -1, max: widthOf(family) }),
      allocation: allocation(family),
    })
    .chain((record) => optionalFields.map((more) => ({ ...record, ...more })))
    .map((record) => (record.incarnation === 0 ? { ...record, lineage: undefined } : record));
const replicaRecord = (family: Family): fc.Arbitrary<ReplicaRecord> =>
  fc.record({
    owner: name,
    status: fc.constantFrom('stored' as const, 'restore' as const),
    session: count,
    incarnation: u32,
    lineage,
    backupHost,
    rev: count,
    allocation: fc.option(allocation(family), { nil: undefined }),
  });

for (const family of [4, 6] as const) {
  void t.test(`records and messages round-trip, IPv${family}`, async (test) => {
    await fc.assert(
      fc.property(allocationRecord(family), replicaRecord(family), (record, answer) => {
        isSame(decodeAllocationRecord(encodeAllocationRecord(record, family), family), record);
        isSame(decodeReplicaRecord(encodeReplicaRecord(answer, family), family), answer);
      }),
      { seed: testSeed(), numRuns: 200 },
    );
    const pool = allocationKey(new Uint8Array(16).fill(7), family);
    test.strictSame(poolOfKey(pool), pool);
    test.strictSame(poolOfKey(replicaKey(pool, 'h1')), pool);
    test.equal(poolOfKey(pool.subarray(1)), undefined);
    const ask = {
      kind: 'ask',
      pool,
      session: 5,
      incarnation: 6,
      address: 1n << BigInt(widthOf(family) - 1),
    } as const;
    for (const each of [
      ask,
      { ...ask, address: undefined },
      { ...ask, address: undefined, bits: 5 },
      { ...ask, isQuery: true } as const,
    ])
      test.strictSame(decodeRangeMessage(encodeAsk(each, family)), each);
    for (const reason of REFUSALS) {
      const refuse = { kind: 'refuse', pool, session: 9, reason } as const;
      const bytes = encodeRefuse(refuse);
      test.strictSame(decodeRangeMessage(bytes), refuse);
      test.ok(isRangeMessage(bytes));
      test.same(decodeMessage(bytes, 0), { kind: 'unknown' }, 'the state layer ignores it');
    }
  });
}

void t.test('the decoders throw only WireError, whatever the input', async (test) => {
  const valid = fc.oneof(
    allocationRecord(6).map((record) => encodeAllocationRecord(record, 6)),
    replicaRecord(4).map((record) => encodeReplicaRecord(record, 4)),
    fc.constant(
      encodeAsk({ kind: 'ask', pool: new Uint8Array(17), session: 1, incarnation: 2, address: 77n }, 4),
    ),
    fc.uint8Array({ maxLength: 80 }),
  );
  const seen = { good: 0, bad: 0 };
  await fc.assert(
    fc.property(
      valid,
      fc.array(fc.tuple(fc.nat(1200), fc.nat(255)), { maxLength: 3 }),
      fc.nat(1200),
      (bytes, flips, cut) => {
        const broken = bytes.slice(0, cut < 600 ? cut : undefined);
        for (const [place, value] of flips) if (place < broken.length) broken[place] = value;
        for (const family of [4, 6] as const) {
          for (const decode of [decodeAllocationRecord, decodeReplicaRecord, decodeRangeMessage]) {
            try {
              decode(broken, family);
              seen.good++;
            } catch (error) {
              if (!(error instanceof WireError)) throw error;
              seen.bad++;
            }
          }
        }
      },
    ),
    { seed: testSeed(), numRuns: Number(process.env['OVERLAYD_FUZZ_RUNS'] ?? 5_000) },
  );
  test.ok(seen.good > 50 && seen.bad > 50, `${seen.good} read, ${seen.bad} refused`);
});
