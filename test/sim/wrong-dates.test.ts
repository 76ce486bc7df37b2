/** Revocations and tokens of a host whose date is years off, with and without a majority that corrects it. */
import t from 'tap';
import { parseToken } from '../../proto/enrolment/token.ts';
import { ClosedCluster } from './closed-cluster.ts';
import { HOUR_MS } from './closed-host.ts';
import type { ClosedHost } from './closed-host.ts';

const YEAR_MS = 365 * 24 * HOUR_MS;

const stateOf = (host: ClosedHost, id: string): string | undefined =>
  host.enrolment.invitations().find((each) => each.id === id)?.state;

for (const years of [5, -5]) {
  const date = `${Math.abs(years)} years ${years > 0 ? 'ahead' : 'behind'}`;

  void t.test(`a revocation by a host that is alone and ${date} reaches the others`, async (t) => {
    const cluster = new ClosedCluster();
    const [a, b, c, d, e] = cluster.chain('a', 'b', 'c', 'd', 'e');
    e.node.crash();
    cluster.partition([a], [b, c, d]);
    cluster.sim.run(60_000);
    a.node.wallOffsetMs = years * YEAR_MS;
    a.revoke(e);
    a.restart();
    cluster.sim.network.heal();
    t.ok(cluster.together([a, b, c, d], 120_000));
    b.revoke(e, 'restore');
    t.ok(
      cluster.until(() => [a, c, d].every(({ members }) => members.includes('e')), 30_000),
      'it can be undone',
    );
  });

  void t.test(`a token of a host that is ${date} has its lifetime on all issuers`, async (t) => {
    const cluster = new ClosedCluster();
    const [a, b, c] = cluster.chain('a', 'b', 'c');
    const earlier = a.invite();
    a.node.wallOffsetMs = years * YEAR_MS;
    a.restart();
    t.ok(cluster.together([a, b, c]));
    cluster.sim.run(3_000);
    t.equal(
      cluster.join(cluster.add('d'), earlier.token),
      'joined',
      'an earlier token has survived the start',
    );
    const { token, id } = a.invite({ isReusable: true, ttlMs: 60_000 });
    cluster.sim.run(2_000);
    t.same(
      [a, b, c].map((host) => stateOf(host, id)),
      ['open', 'open', 'open'],
    );
    a.node.pause();
    t.equal(cluster.join(cluster.add('e'), token), 'joined');
    a.node.resume();
    cluster.sim.run(60_000);
    t.same(
      [a, b, c].map((host) => stateOf(host, id)),
      ['expired', 'expired', 'expired'],
    );
  });

  void t.test(`of two hosts, one that is ${date} issues its tokens alone`, async (t) => {
    const cluster = new ClosedCluster();
    const [a] = cluster.chain('a', 'b');
    a.node.wallOffsetMs = years * YEAR_MS;
    cluster.sim.run(3_000);
    const { token } = a.invite({ isReusable: true });
    t.equal(parseToken(token).issuers.length, 1);
    t.equal(stateOf(a, a.invite().id), 'open');
    a.node.wallOffsetMs = 0;
    t.match(
      cluster.join(cluster.add('c'), token),
      { reason: 'expired' },
      'a corrected date does not prolong it',
    );
  });
}

for (const days of [60, -60]) {
  void t.test(`a date that is off by ${days} days changes the age of no revocation`, async (t) => {
    const cluster = new ClosedCluster();
    const [a, b, away, restarted, first, second] = cluster.chain('a', 'b', 'away', 'restarted', 'x', 'y');
    for (const { node } of [away, first, second]) node.crash();
    a.node.wallOffsetMs = days * 24 * HOUR_MS;
    a.revoke(first);
    a.node.wallOffsetMs = 0;
    cluster.sim.run(120_000);
    b.revoke(second);
    cluster.sim.run(5_000);
    restarted.node.crash();
    cluster.sim.run(115_000);
    restarted.node.wallOffsetMs = days * 24 * HOUR_MS;
    for (const { node } of [away, restarted]) node.start();
    const newcomer = cluster.add('newcomer');
    cluster.admit(newcomer, b);
    cluster.sim.run(60_000);
    const shownMs = b.state.revocations.dateOf(b.state.revocations.about(second.keyHex)!);
    t.equal(Math.round((b.state.clock.read() - shownMs) / 60_000), 3, 'a later removal shows its own date');
    for (const { name, state } of [a, b, away, restarted, newcomer]) {
      const { revocations } = state;
      const ages = [first, second].map(({ keyHex }) => revocations.ages.of(revocations.about(keyHex)!));
      t.same(
        ages.map((ms) => Math.round(ms / 60_000)),
        [5, 3],
        `${name} knows the ages in minutes`,
      );
    }
  });
}
