/** The gossip key is replaced while all hosts of a large cluster are short of CPU. */
import t from 'tap';
import { cheapIdentity } from './cheap-identity.ts';
import { ClosedCluster } from './closed-cluster.ts';
import { starve } from './late-hosts.ts';

void t.test('late hosts create one key after a revocation, and can always read each other', async (test) => {
  const cluster = new ClosedCluster();
  const hosts = Array.from({ length: 34 }, (_, i) =>
    cluster.add(`h${i}`, { identity: cheapIdentity(`h${i}`) }),
  );
  const first = hosts[0]!;
  first.found();
  const { token } = first.invite({ isReusable: true });
  for (const host of hosts.slice(1)) cluster.join(host, token);
  test.ok(cluster.together(hosts));
  const revoked = hosts.pop()!;
  const [old] = revoked.keys;
  for (const { node } of hosts) starve(cluster.sim, node, { lateMs: 6_000, reads: 32 });
  cluster.sim.run(10_000);
  revoked.node.crash();
  first.revoke(revoked);
  const created = new Set<string>();
  let isSplit = false;
  const isReplaced = (): boolean => {
    for (const key of hosts.flatMap(({ keys }) => keys)) if (key !== old) created.add(key);
    isSplit ||= !first.keys.some((key) => hosts.every(({ keys }) => keys.includes(key)));
    return hosts.every(({ keys }) => !keys.includes(old!));
  };
  test.ok(cluster.until(isReplaced, 400_000));
  test.strictSame({ created: created.size, isSplit }, { created: 1, isSplit: false });
});
