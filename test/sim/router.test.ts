/** The simulated router. The scenarios of home-router.test.ts prove nothing if it lets too much through. */
import t from 'tap';
import type { Address } from '../../proto/env.ts';
import { testSeed } from '../seed.ts';
import type { Receiver } from './network.ts';
import { Simulation } from './simulation.ts';

const BYTE = Uint8Array.of(1);

function setUp() {
  const sim = new Simulation(testSeed());
  const router = sim.network.addRouter('home', '198.51.100.1');
  const listen = (ip: string) => {
    const [addr, sources, log] = [{ ip, port: 7946 }, [] as Address[], [] as string[]];
    const receiver: Receiver = {
      onDatagram: (_bytes, from) => sources.push(from),
      onStreamOpen: (_id, from) => log.push(`open ${from.ip}`),
      onStreamConnect: () => log.push('connect'),
      onStreamData: (_id, bytes) => log.push(bytes.join()),
      onStreamEnd: (_id, error) => log.push(`${error}`),
    };
    sim.network.listen(addr, receiver);
    const send = (to: Address): void => {
      sim.network.send(addr, to, BYTE);
      sim.run(10);
    };
    return { addr, sources, log, receiver, send };
  };
  const [home, server, other] = [
    listen(router.inside('192.168.1.10')),
    listen('203.0.113.1'),
    listen('203.0.113.2'),
  ];
  return { sim, router, home, server, other };
}

void t.test('a router admits only replies, until 30 s after the last outbound datagram', async (t) => {
  const { sim, router, home, server, other } = setUp();
  home.send(server.addr);
  const mapping = server.sources[0]!;
  t.equal(mapping.ip, router.publicIp);
  for (const to of [mapping, { ...mapping, port: 7946 }, { ip: '192.168.1.10', port: 7946 }]) other.send(to);
  t.same(home.sources, []);
  for (const pauseMs of [29_000, 1_000]) {
    sim.run(pauseMs);
    server.send(mapping);
  }
  t.same(home.sources, [server.addr]);
  home.send(server.addr);
  t.not(server.sources[1]!.port, mapping.port);
});

void t.test(
  'a connection leads only outwards, keeps its order over a cut, and ends with its mapping',
  async (t) => {
    const { sim, router, home, server } = setUp();
    const { network } = sim;
    network.dial(server.receiver, server.addr, 1, { ip: router.publicIp, port: 7946 }, 100);
    network.dial(home.receiver, home.addr, 1, server.addr, 100);
    sim.run(200);
    const write = (byte: number): void => {
      network.write(home.receiver, 1, Uint8Array.of(byte));
      sim.run(150);
    };
    network.cut(home.addr.ip, server.addr.ip);
    for (const byte of [1, 2]) write(byte);
    network.heal();
    write(3);
    router.loseMappings();
    write(4);
    t.same(home.log, ['connect']);
    router.sendsResets = true;
    write(5);
    t.same(home.log, ['connect', 'connection reset']);
    t.same(server.log, [`open ${router.publicIp}`, 'connection timed out', '1', '2', '3']);
  },
);
