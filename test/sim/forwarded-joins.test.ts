/** An administrator behind a router admits hosts through a worker. */
import t from 'tap';
import { fromHex } from '../../proto/bytes.ts';
import { parseToken } from '../../proto/enrolment/token.ts';
import { cheapIdentity } from './cheap-identity.ts';
import type { ClosedHost } from './closed-host.ts';
import { Homes, WITH_RELAY, counted } from './homes.ts';

function demotedServer() {
  const homes = new Homes();
  const [server, home] = [homes.server('server'), homes.home('home')];
  homes.settle();
  home.do((enrolment, now) => enrolment.demote(now, 'server', ['web']));
  homes.settle();
  const newcomer = (name: string, options = {}): ClosedHost =>
    homes.add(name, { identity: cheapIdentity(name), capabilities: WITH_RELAY, ...options });
  return { homes, server, home, newcomer };
}

void t.test('a public host and a host at another home join through the worker', async (t) => {
  const { homes, server, home, newcomer } = demotedServer();
  const { token, id } = home.invite({ isReusable: true, networks: 'all' });
  t.same(parseToken(token).issuers, [{ keyHex: home.keyHex, addr: server.node.addr }]);
  homes.sim.run(1_000);
  const [cloud, flat] = [
    newcomer('cloud', { ip: '203.0.113.99' }),
    newcomer('flat', { ip: '192.168.1.10', router: homes.router() }),
  ];
  for (const host of [cloud, flat]) {
    t.equal(homes.join(host, token), 'joined');
    t.match(
      host.events.find(({ type }) => type === 'joined'),
      { through: 'server' },
    );
  }
  flat.announceStandIn();
  t.ok(homes.whole(60_000, [server, home, cloud, flat]));
  t.equal(counted(server, 'join:forwarded'), 2);
  t.strictSame(Object.keys(server.saved!.invitations.find(({ record }) => record.startsWith(id, 2))!), [
    'record',
  ]);
  t.equal(homes.join(cloud, token), 'joined', 'a member that repeats the join synchronises with the worker');
  t.equal(counted(server, 'join:forwarded'), 2);
});

void t.test("the inviter's refusal reaches the newcomer", async (t) => {
  const { homes, home, newcomer } = demotedServer();
  const { token, id } = home.invite();
  home.cancel(id);
  homes.sim.run(1_000);
  t.match(homes.join(newcomer('late', { ip: '203.0.113.99' }), token), { reason: 'cancelled' });
});

void t.test('a worker forwards 16 streams at once, and none that is too long', async (t) => {
  const { homes, server, home, newcomer } = demotedServer();
  const { token, id } = home.invite();
  homes.sim.run(1_000);
  const dial = (from: ClosedHost, padding: number): void =>
    from.node.do((swim, now) =>
      swim.enrolmentStreams.dial(now, server.node.addr, (stream) => {
        stream.write(fromHex(`0100${id}${'00'.repeat(padding)}`));
        return { handleData: () => {}, handleFailure: () => ended++ };
      }),
    );
  let ended = 0;
  const strangers = Array.from({ length: 20 }, (_, i) => newcomer(`s${i}`, { ip: `203.0.113.${100 + i}` }));
  dial(strangers[0]!, 4_000);
  t.ok(homes.until(() => ended === 1, 1_000));
  for (const each of strangers) dial(each, 0);
  homes.sim.run(1_000);
  t.same([counted(server, 'join:forwarded'), counted(server, 'drop:busy')], [17, 4]);
  homes.sim.run(15_000);
  t.equal(homes.join(strangers[19]!, token), 'joined', 'the places are free again');
});
