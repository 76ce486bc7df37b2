/** The rules of a closed cluster's keys that a simulation of correct hosts does not reach. */
import t from 'tap';
import { sha256 } from '../../../agent/platform/crypto/aes-gcm.ts';
import { WireError } from '../../../proto/bytes.ts';
import { decodeClusterKeys, encodeClusterKeys } from '../../../proto/keyring/cluster-key.ts';
import type { ClusterKey } from '../../../proto/keyring/cluster-key.ts';
import { ClusterRing } from '../../../proto/keyring/cluster-ring.ts';
import type { ClusterView, SavedClusterRing } from '../../../proto/keyring/cluster-ring.ts';
import { Keyring, RING_MAX } from '../../../proto/memberlist/keyring.ts';
import { SecretKey } from '../../../proto/secret-key.ts';
import { testRng } from '../../seed.ts';

const [BEFORE, AFTER] = ['0'.repeat(48), '1'.repeat(48)];

function keyOf(generation: number, basis = BEFORE): ClusterKey {
  return { key: new SecretKey(new Uint8Array(32).fill(generation), sha256), basis, generation };
}

function ringOf(saved: Partial<SavedClusterRing>): ClusterRing {
  const options = { self: 'a', intervalMs: Infinity, rng: testRng(), sha256 };
  return new ClusterRing(0, Keyring.empty(), { keys: [], ageMs: 0, adoption: undefined, ...saved }, options);
}

const viewOf = (basis: string, isLive = true): ClusterView => ({
  basis,
  isMember: true,
  members: [{ name: 'b', isLive, keys: [] }],
});

void t.test('keys from before a revocation are neither sent nor accepted', (test) => {
  const ring = ringOf({ keys: [keyOf(1)] });
  ring.take(0, [keyOf(2)], viewOf(AFTER));
  test.strictSame(ring.keyring.fingerprints, [keyOf(1).key.fingerprint]);
  const given = ring.give(0, viewOf(AFTER));
  test.strictSame(
    given.map(({ basis }) => basis),
    [AFTER],
    'a new key is made for the asking host',
  );
  test.end();
});

void t.test('a host that is not admitted makes no key', (test) => {
  const ring = ringOf({});
  const view = { ...viewOf(BEFORE), isMember: false };
  for (const now of [0, 1e6]) ring.step(now, view);
  test.strictSame(ring.give(1e6, view), []);
  test.ok(ring.keyring.isEmpty);
  test.end();
});

void t.test('a host waits a limited time for an announced key before it creates another', (test) => {
  const ring = ringOf({ keys: [keyOf(1)] });
  const keys = [keyOf(2, AFTER).key.fingerprint];
  const view = { ...viewOf(AFTER), members: [{ name: '0', isLive: true, keys }] };
  for (const now of [0, 5_000]) ring.step(now, view);
  test.equal(ring.keyring.fingerprints.length, 1);
  ring.step(6_000, view);
  test.equal(ring.keyring.fingerprints.length, 2);
  test.end();
});

void t.test('a flood of keys does not displace the primary', (test) => {
  const ring = ringOf({ keys: [keyOf(1)] });
  for (let generation = 2; generation < 100; generation++) ring.take(0, [keyOf(generation)], viewOf(BEFORE));
  const { fingerprints } = ring.keyring;
  test.equal(fingerprints.length, RING_MAX);
  test.strictSame(
    [fingerprints[0], fingerprints.at(-1)],
    [1, 99].map((i) => keyOf(i).key.fingerprint),
  );
  test.end();
});

void t.test('an adoption waits 60 s for a host that is down, and then ends', (test) => {
  const operators = keyOf(1, '');
  const ring = ringOf({ keys: [operators], adoption: 'keyring' });
  for (const now of [0, 59_000]) ring.step(now, viewOf(BEFORE, false));
  test.strictSame([ring.adoption, ring.keyring.primary], ['keyring', operators.key]);
  ring.step(60_000, viewOf(BEFORE, false));
  test.equal(ring.adoption, undefined);
  test.equal(ring.keyring.find(operators.key.fingerprint), undefined);
  test.end();
});

void t.test('truncated keys are a wire error', (test) => {
  const bytes = encodeClusterKeys([keyOf(1), keyOf(200, AFTER)]);
  test.strictSame(encodeClusterKeys(decodeClusterKeys(bytes, sha256)), bytes);
  for (let length = 0; length < bytes.length; length++)
    test.throws(() => decodeClusterKeys(bytes.subarray(0, length), sha256), WireError);
  test.end();
});
