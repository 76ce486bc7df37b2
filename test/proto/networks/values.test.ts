import t from 'tap';
import { WireError, ByteReader, toHex } from '../../../proto/bytes.ts';
import { decodeInterest, encodeInterest, isReaderOnly } from '../../../proto/state/values/interest.ts';
import { VALUE_MAX_BYTES } from '../../../proto/state/records/record.ts';
import { LABEL_BYTES_MAX, decodeNetwork, encodeNetwork } from '../../../proto/state/values/network.ts';
import type { MadeNetwork } from '../../../proto/state/values/network.ts';
import { decodeGone, encodeGone } from '../../../proto/state/values/network-gone.ts';

const LARGEST: MadeNetwork = {
  name: 'n'.repeat(63),
  vni: 2 ** 24 - 1,
  subnet: '255.255.255.255/32',
  gateway: '255.255.255.255',
  mtu: 65_485,
  encrypted: true,
  made: {
    id: 'ab'.repeat(16),
    creator: 'h'.repeat(255),
    hlc: 2n ** 64n - 1n,
    revision: 0xffff_ffff,
    subnet6: 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128',
    gateway6: 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff',
    internal: true,
    labels: { ['k'.repeat(LABEL_BYTES_MAX / 2)]: 'v'.repeat(LABEL_BYTES_MAX / 2) },
    chosen: { vni: true, subnet: false, mtu: true },
  },
};

void t.test('the largest definition fits a record and round-trips', async (test) => {
  const bytes = encodeNetwork(LARGEST);
  test.ok(bytes.length <= VALUE_MAX_BYTES, `${bytes.length} bytes`);
  test.same(decodeNetwork(bytes), LARGEST);
  test.same(decodeNetwork(Uint8Array.of(...bytes, 1, 2, 3)), LARGEST, 'with what later versions add');
  for (let length = 0; length < bytes.length; length++)
    test.throws(() => decodeNetwork(bytes.subarray(0, length)), WireError, `cut at ${length}`);
});

void t.test('a network created at run time starts like a configured one', async (test) => {
  const r = new ByteReader(encodeNetwork(LARGEST));
  const [vni, mtu, flags] = [r.varint(), r.varint(), r.u8()];
  test.same([vni, mtu, flags & 1], [LARGEST.vni, LARGEST.mtu, 1]);
  test.same([r.text(64), r.text(64), r.text(64)], [LARGEST.subnet, LARGEST.gateway, LARGEST.name]);
  const { made: _, ...plain } = LARGEST;
  test.same(decodeNetwork(encodeNetwork(plain)), plain, 'a configured network has no origin');
});

void t.test('the second subnet of a configured network follows its name', async (test) => {
  const { made: _, ...plain } = LARGEST;
  const dual = { ...plain, subnet6: 'fd00::/64', gateway6: '' };
  const bytes = encodeNetwork(dual);
  test.same(decodeNetwork(bytes), dual);
  test.throws(() => decodeNetwork(bytes.subarray(0, -2)), WireError);
  const r = new ByteReader(bytes);
  test.same([r.varint(), r.varint(), r.u8() & 1], [dual.vni, dual.mtu, 1]);
  test.same([r.text(64), r.text(64), r.text(64)], [dual.subnet, dual.gateway, dual.name]);
});

void t.test('values that exceed the format are refused when writing', async (test) => {
  const made = (more: object): MadeNetwork => ({ ...LARGEST, made: { ...LARGEST.made, ...more } });
  test.throws(() => encodeNetwork(made({ labels: { a: 'v'.repeat(LABEL_BYTES_MAX) } })), RangeError);
  test.throws(() => encodeNetwork(made({ id: 'ab' })), RangeError);
  const many = Object.fromEntries(Array.from({ length: 17 }, (_, i) => [`k${i}`, '']));
  test.throws(() => encodeNetwork(made({ labels: many })), RangeError);
  const own = Object.fromEntries([['__proto__', 'x']]);
  test.same(Object.keys(decodeNetwork(encodeNetwork(made({ labels: own }))).made!.labels), ['__proto__']);
});

void t.test('an interest record round-trips, empty or with details', async (test) => {
  test.same([...encodeInterest()], []);
  test.same(decodeInterest(new Uint8Array(0)), { id: undefined, isAttached: false, endpoints: 0, names: [] });
  const value = { id: 'cd'.repeat(16), isAttached: true, endpoints: 2_000, names: ['a', 'b', 'c', 'd'] };
  test.same(decodeInterest(encodeInterest({ ...value, names: [...value.names, 'e'] })), value, 'four names');
  test.throws(() => decodeInterest(encodeInterest(value).subarray(0, 10)), WireError);
  test.throws(() => decodeInterest(Uint8Array.of(0, ...new Uint8Array(16), 0, 200)), WireError);
});

void t.test('the interest of a host that only reads has an inverted id', async (test) => {
  const id = 'c0'.repeat(16);
  const value = { id, isAttached: false, isReading: true, endpoints: 0, names: [] };
  const bytes = encodeInterest(value);
  test.same(decodeInterest(bytes), value);
  test.ok(isReaderOnly(bytes));
  test.notOk(isReaderOnly(encodeInterest({ ...value, isReading: false, isAttached: true, endpoints: 3 })));
  test.notOk(isReaderOnly(encodeInterest()));
  const r = new ByteReader(bytes);
  test.equal(r.u8() & 3, 0);
  test.equal(toHex(r.take(16)), '3f'.repeat(16));
  test.same([r.varint(), r.u8(), r.left], [0, 0, 0]);
});

void t.test('the record of a removed network round-trips, and a truncated one is refused', async (test) => {
  const gone = { atMs: 1_700_000_000_000, name: 'blue', by: 'host-a' };
  test.same(decodeGone(encodeGone(gone)), gone);
  const closed = {
    ...gone,
    protection: { generation: 2, revision: 1, labels: { 'overlayd.policy': 'deny' } },
  };
  test.same(decodeGone(encodeGone(closed)), closed);
  test.throws(() => decodeGone(Uint8Array.of(1, 9)), WireError);
});
