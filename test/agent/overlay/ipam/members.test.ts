import t from 'tap';
import { PoolMembership } from '../../../../agent/overlay/ipam/members.ts';
import type { MembershipParts } from '../../../../agent/overlay/ipam/members.ts';
import { fromHex } from '../../../../proto/bytes.ts';
import { Identities } from '../../../../proto/state/trust/identities.ts';

const DAY_MS = 86_400_000;
const host = (name: string) => ({ name, keyHex: name.repeat(64), isEphemeral: name === 'e' });

/** Host a, with the members a, b and e. Host b has just revoked c, with a fast clock. */
function cluster(self = 'a') {
  const world = {
    now: 0,
    isClosed: true,
    phase: 'member',
    members: new Map(['a', 'b', 'e'].map((name) => [name, host(name)])),
    dropped: [] as object[],
    removals: [] as object[],
    grants: new Map<string, object>(),
    up: new Set<string>(),
    identities: new Identities(self, fromHex(host(self).keyHex), {}),
  };
  const revocation = {
    ...host('c'),
    action: 'revoke',
    stamp: 60 * DAY_MS,
    byName: 'b',
    byKeyHex: host('b').keyHex,
  };
  const node = {
    get phase() {
      return world.phase;
    },
    members: () => world.members,
    droppedHosts: () => world.dropped,
    grantOf: (keyHex: string) => world.grants.get(keyHex),
  };
  const state = {
    identities: world.identities,
    revocations: { version: 1, list: () => [revocation], ages: { isRecent: () => world.now < DAY_MS } },
    records: () => world.removals,
  };
  const parts = {
    self,
    isNode: false,
    isClosed: () => world.isClosed,
    isUp: (name: string) => world.up.has(name),
    node,
    state,
  };
  const membership = new PoolMembership(parts as unknown as MembershipParts);
  const after = (ms: number): string => [...membership.keys((world.now += ms)).keys()].sort().join('');
  return { world, membership, after };
}

void t.test('a revoked host keeps its ranges for a day', async (test) => {
  const { after } = cluster();
  test.equal(after(DAY_MS - 5_000), 'abce');
  test.equal(after(5_000), 'abe');
});

void t.test('a removal record ends that time, and so does the removal of the signer', async (test) => {
  const removed = cluster();
  test.equal(removed.after(0), 'abce');
  removed.world.removals = [{ value: fromHex(host('c').keyHex) }];
  test.equal(removed.after(1_000), 'abe');
  const orphaned = cluster();
  orphaned.world.members.delete('b');
  test.equal(orphaned.after(0), 'ae');
});

void t.test('a host that has dropped out keeps its ranges for a day', async (test) => {
  const { world, after } = cluster();
  world.dropped = [host('d')];
  test.equal(after(2 * DAY_MS), 'abde');
  test.equal(after(DAY_MS), 'abe');
});

void t.test('a revoked worker keeps only the ranges of its granted networks', async (test) => {
  const { world, membership, after } = cluster();
  world.grants.set(host('c').keyHex, { networks: ['blue'] });
  test.equal(after(0), 'abce');
  test.ok(membership.of('blue').has('c'));
  test.notOk(membership.of('red').has('c'));
});

/** Host a has pinned b, c and d, and holds the revocation of c. */
function openCluster() {
  const made = cluster();
  const { identities } = Object.assign(made.world, { phase: 'none', isClosed: false });
  const pin = (name: string, key: string, epoch = 1n) =>
    identities.accept(name, fromHex(key.repeat(64)), epoch);
  for (const name of 'bcd') pin(name, name);
  identities.setRevoked(host('c').keyHex, true);
  return { ...made, pin, identities };
}

void t.test('the pinned keys are the members of an open cluster, also during its adoption', async (test) => {
  const { world, membership, after } = openCluster();
  test.equal(after(0), 'abcd');
  test.equal(after(2 * DAY_MS), 'abd', 'only the revocation ends a membership');
  test.ok(membership.of('blue').arePinned);
  Object.assign(world, { phase: 'adopting', isClosed: true });
  test.equal(after(1_000), 'abd');
  world.phase = 'member';
  test.equal(after(1_000), 'abe');
  test.notOk(membership.of('blue').arePinned);
});

void t.test('a former name is no member, but a clone that is up is one', async (test) => {
  const { world, pin, after } = openCluster();
  pin('f', 'd', 2n);
  test.equal(after(2 * DAY_MS), 'abf');
  world.up.add('d');
  test.equal(after(1_000), 'abdf');
});

void t.test("the operator's list replaces the pins", async (test) => {
  const { identities, after } = openCluster();
  identities.setListed(new Map(Array.from('bf', (name) => [name, { ...host(name), isAdmin: false }])));
  test.equal(after(2 * DAY_MS), 'abf');
});

void t.test('the keys in a range file are pinned again, unless they are revoked or known', async (test) => {
  const { membership, identities, after } = openCluster();
  identities.forget('c', host('c').keyHex);
  const keys = { f: 'f', c: 'c', b: '1', former: 'd' };
  membership.recall(new Map(Object.entries(keys).map(([name, key]) => [name, key.repeat(64)])));
  test.equal(after(2 * DAY_MS), 'abdf');
  test.equal(identities.keyOf('b'), host('b').keyHex);
});

void t.test('a host that was never seen has not left an open cluster', async (test) => {
  test.strictSame(
    Array.from('bcx', (name) => openCluster().membership.hasLeft(name)),
    [false, true, false],
  );
  test.ok(cluster().membership.hasLeft('x'), 'a closed cluster knows all its members');
});

void t.test('the admission decides the role of a host', async (test) => {
  test.equal(cluster('a').membership.of('blue').role, 'permanent');
  test.equal(cluster('e').membership.of('blue').role, 'ephemeral');
});

void t.test('a revoked host keeps its ranges when the signer is renamed', async (test) => {
  const { world, after } = cluster();
  world.members.delete('b');
  world.members.set('f', { ...host('b'), name: 'f' });
  test.equal(after(0), 'acef');
});
