import t from 'tap';
import { PoolMembership } from '../../../../agent/overlay/ipam/members.ts';
import type { MembershipParts } from '../../../../agent/overlay/ipam/members.ts';
import { fromHex } from '../../../../proto/bytes.ts';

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
    revocations: { version: 1, list: () => [revocation], ages: { isRecent: () => world.now < DAY_MS } },
    records: () => world.removals,
  };
  const parts = { self, isNode: false, isClosed: () => world.isClosed, node, state };
  const membership = new PoolMembership(parts as unknown as MembershipParts);
  const after = (ms: number): string | undefined => {
    const keys = membership.keys((world.now += ms));
    return keys && [...keys.keys()].sort().join('');
  };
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
  test.ok(membership.isMemberIn('blue', 'c'));
  test.notOk(membership.isMemberIn('red', 'c'));
});

void t.test('pools use leases in an open cluster, and until its adoption is finished', async (test) => {
  const { world, after } = cluster();
  world.phase = 'adopting';
  test.equal(after(0), undefined);
  Object.assign(world, { phase: 'none', isClosed: false });
  test.equal(after(0), undefined);
});

void t.test('the admission decides the role of a host', async (test) => {
  test.equal(cluster('a').membership.roleIn('blue'), 'permanent');
  test.equal(cluster('e').membership.roleIn('blue'), 'ephemeral');
});

void t.test('a revoked host keeps its ranges when the signer is renamed', async (test) => {
  const { world, after } = cluster();
  world.members.delete('b');
  world.members.set('f', { ...host('b'), name: 'f' });
  test.equal(after(0), 'acef');
});
