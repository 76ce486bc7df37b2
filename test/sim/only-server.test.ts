/**
 * The only server of two homes is moved, renamed or replaced, as docs/guides/cluster.md describes. The server
 * cannot call the homes, so they must find it. All times are simulated.
 */
import t from 'tap';
import type { Test } from 'tap';
import { cheapIdentity } from './cheap-identity.ts';
import type { ClosedHost } from './closed-host.ts';
import { Homes, WITH_RELAY } from './homes.ts';

t.setTimeout(600_000);

const [OLD_IP, NEW_IP] = ['203.0.113.1', '203.0.113.99'];
/** Gossip keeps a dead member for 30 s, and its name cannot move in that time. */
const OUTAGES_MS = [2_000, 15_000, 120_000];

function loseServer(outageMs: number) {
  const homes = new Homes();
  const old = homes.server('server');
  const [a, b] = [homes.home('a'), homes.home('b')];
  homes.settle();
  old.node.crash();
  homes.sim.run(outageMs);
  return { homes, old, a, b };
}

function checkWhole(t: Test, homes: Homes, hosts: readonly ClosedHost[]): void {
  t.ok(homes.whole(90_000, hosts), 'all hosts are members, and the homes have their uplinks');
  t.ok(homes.sharesRecords(10_000, hosts), 'records reach all hosts');
  for (const host of hosts) host.restart();
  t.ok(homes.whole(60_000, hosts), 'the hosts find each other after a restart of all');
}

for (const outageMs of OUTAGES_MS) {
  const after = `after ${outageMs / 1_000} s`;

  for (const [name, ip] of [
    ['server', NEW_IP],
    ['server', OLD_IP],
    ['other', NEW_IP],
  ] as const) {
    void t.test(`a home admits the replacement "${name}" at ${ip} ${after}`, async (t) => {
      const { homes, old, a, b } = loseServer(outageMs);
      const server = homes.add(name, { ip, identity: cheapIdentity('new'), capabilities: WITH_RELAY });
      const addr = { ip: '127.0.0.1', port: 17_946 };
      homes.sim.network.forwardedPorts.set('127.0.0.1 17946', a.node.addr);
      t.equal(
        homes.join(server, a.invite({ addr, ...(name === 'server' && { replace: name }) }).token),
        'joined',
      );
      homes.sim.network.forwardedPorts.clear();
      const { token } = server.invite();
      for (const home of [a, b]) t.equal(homes.join(home, token), 'joined');
      if (name !== 'server') server.revoke(old);
      checkWhole(t, homes, [server, a, b]);
    });
  }

  for (const [name, ip] of [
    ['server', NEW_IP],
    ['other', OLD_IP],
    ['other', NEW_IP],
  ] as const) {
    void t.test(`the homes find the server's key as "${name}" at ${ip} ${after}`, async (t) => {
      const { homes, old, a, b } = loseServer(outageMs);
      const identity = cheapIdentity('server');
      const server = homes.add(name, { ip, identity, capabilities: WITH_RELAY, copyOf: old });
      for (const home of [a, b]) home.do((enrolment, now) => enrolment.seek(now, server.node.addr, () => {}));
      checkWhole(t, homes, [server, a, b]);
    });
  }
}

void t.test('the homes find a server that has moved with the gossip key of an old backup', async (t) => {
  const homes = new Homes();
  const old = homes.server('server');
  const [a, b, gone] = [homes.home('a'), homes.home('b'), homes.home('gone')];
  homes.settle();
  const identity = cheapIdentity('server');
  const server = homes.add('other', { ip: NEW_IP, identity, capabilities: WITH_RELAY, copyOf: old });
  server.node.crash();
  gone.node.crash();
  old.revoke(gone);
  t.ok(homes.whole(60_000, [old, a, b]));
  old.node.crash();
  homes.sim.run(120_000);
  server.node.start();
  for (const home of [a, b]) home.do((enrolment, now) => enrolment.seek(now, server.node.addr, () => {}));
  checkWhole(t, homes, [server, a, b]);
});
