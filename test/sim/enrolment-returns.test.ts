/** Members of a simulated closed cluster find each other again after a restore, or after missed removals. */
import t from 'tap';
import { cheapIdentity } from './cheap-identity.ts';
import { ClosedCluster } from './closed-cluster.ts';
import type { ClosedHost } from './closed-host.ts';
import { Homes } from './homes.ts';

const EPHEMERAL = { isReusable: true, isEphemeral: true, ttlMs: Infinity };

class Cluster extends ClosedCluster {
  override add(name: string, options = { identity: cheapIdentity(name) }): ClosedHost {
    return super.add(name, options);
  }

  member(name: string, token: string): ClosedHost {
    const host = this.add(name);
    if (this.join(host, token) !== 'joined') throw new Error(`${name} was not admitted`);
    this.sim.run(5_000);
    return host;
  }
}

for (const [end, pauseMs] of [
  ['crashed', 0],
  ['crashed', 300_000],
  ['left', 0],
  ['left', 300_000],
] as const) {
  void t.test(`a founder that ${end} ${pauseMs / 1_000} s ago returns from its first backup`, async (t) => {
    const cluster = new Cluster();
    const [a] = cluster.chain('a');
    const { token, id } = a.invite(EPHEMERAL);
    const restore = a.backUp();
    const b = cluster.member('b', a.invite().token);
    const c = cluster.member('c', b.invite().token);
    b.node.crash();
    c.revoke(b);
    a.cancel(id);
    t.ok(cluster.together([a, c]));
    if (end === 'left') a.node.do((swim, now) => swim.leave(now));
    cluster.sim.run(2_000);
    a.node.crash();
    cluster.sim.run(pauseMs);
    restore();
    t.match(cluster.join(cluster.add('late'), token), { reason: 'cancelled' });
    t.ok(cluster.together([a, c]));
  });
}

void t.test('a restored host learns of a cancellation although no member has seen it down', async (t) => {
  const cluster = new Cluster();
  const [a] = cluster.chain('a');
  const { token, id } = a.invite(EPHEMERAL);
  cluster.sim.run(5_000);
  const restore = a.backUp();
  const b = cluster.member('b', a.invite().token);
  b.cancel(id);
  cluster.sim.run(5_000);
  restore();
  t.match(cluster.join(cluster.add('late'), token), { reason: 'cancelled' });
});

void t.test('a revocation that its signer has undone is not repeated', async (t) => {
  const cluster = new Cluster();
  const [a, laptop, x, signer] = cluster.chain('a', 'laptop', 'x', 'signer');
  cluster.partition([a], [laptop, x, signer]);
  signer.revoke(x);
  cluster.sim.run(5_000);
  laptop.node.crash();
  signer.revoke(x, 'restore');
  cluster.sim.run(45_000);
  signer.node.crash();
  a.revoke(signer);
  cluster.sim.network.heal();
  cluster.sim.run(45_000);
  laptop.node.start();
  t.ok(cluster.together([a, laptop, x], 70_000));
});

void t.test('a host behind a router finds its restored server', async (t) => {
  const homes = new Homes();
  const restore = homes.server('server').backUp();
  homes.home('home');
  homes.settle();
  restore();
  t.ok(homes.whole(60_000));
});

void t.test('a restored host learns that it has undone a revocation', async (t) => {
  const cluster = new Cluster();
  const [a, b] = cluster.chain('a', 'b');
  a.revoke(b);
  cluster.sim.run(5_000);
  const restore = a.backUp();
  a.revoke(b, 'restore');
  t.ok(cluster.together([a, b]));
  restore();
  t.ok(cluster.together([a, b]));
});

for (const action of ['revoke', 'restore'] as const) {
  void t.test(`a host that removes another one adopts a "${action}" that it had missed`, async (t) => {
    const cluster = new Cluster();
    const [b, c, x, signer] = cluster.chain('b', 'c', 'x', 'signer');
    x.node.crash();
    if (action === 'restore') b.revoke(x);
    cluster.sim.run(40_000);
    cluster.partition([c], [b, signer]);
    signer.node.wallOffsetMs = 3_600_000;
    signer.revoke(x, action);
    cluster.sim.run(40_000);
    signer.node.crash();
    c.revoke(signer);
    cluster.sim.network.heal();
    x.node.start();
    t.ok(cluster.together(action === 'revoke' ? [b, c] : [b, c, x], 70_000));
    t.same(b.saved!.revocations.toSorted(), c.saved!.revocations.toSorted());
  });
}

void t.test('a missed undoing does not exclude the host that has taken the name since', async (t) => {
  const cluster = new Cluster();
  const [b, c, x, signer] = cluster.chain('b', 'c', 'x', 'signer');
  x.node.crash();
  b.revoke(x, 'forget');
  cluster.sim.run(40_000);
  cluster.partition([c], [b, signer]);
  signer.node.wallOffsetMs = 3_600_000;
  signer.revoke(x, 'restore');
  cluster.sim.run(40_000);
  signer.node.crash();
  c.revoke(signer);
  const successor = cluster.add('x', { identity: cheapIdentity('x again') });
  cluster.partition([c, successor], [b]);
  t.equal(cluster.join(successor, c.invite().token), 'joined');
  cluster.sim.network.heal();
  t.ok(cluster.together([b, c, successor], 70_000));
  for (const { enrolment } of [b, c]) t.equal(enrolment.members().get('x')?.keyHex, successor.keyHex);
});

void t.test('the removal of an ephemeral host counts although its keeper was removed before', async (t) => {
  const cluster = new Cluster();
  const [b, c, keeper] = cluster.chain('b', 'c', 'keeper');
  const vm = cluster.member('vm', b.invite(EPHEMERAL).token);
  vm.node.crash();
  cluster.partition([c], [b, keeper]);
  c.revoke(keeper);
  cluster.sim.run(40_000);
  keeper.revoke(vm);
  cluster.sim.run(40_000);
  cluster.sim.network.heal();
  t.ok(cluster.together([b, c], 70_000));
});

void t.test('a laptop that has missed the undoing of a revocation accepts later removals', async (t) => {
  const cluster = new Cluster();
  const [a, laptop, remover, signer, x] = cluster.chain('a', 'laptop', 'remover', 'signer', 'x');
  a.revoke(signer);
  cluster.sim.run(5_000);
  laptop.node.crash();
  a.revoke(signer, 'restore');
  for (const [by, host] of [
    [signer, x],
    [remover, signer],
    [a, remover],
  ] as const) {
    cluster.sim.run(45_000);
    by.revoke(host);
  }
  cluster.sim.run(45_000);
  laptop.node.start();
  t.ok(cluster.together([a, laptop], 70_000));
});
