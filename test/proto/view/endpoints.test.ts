import t from 'tap';
import { EndpointAnnouncer } from '../../../proto/view/endpoints.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { testSeed } from '../../seed.ts';
import { Cluster } from '../state/cluster.ts';
import { Hosts, MAC, VNI, WALL_MS } from './announcer-hosts.ts';

void t.test('learned endpoints are announced, expired ones withdrawn', async (test) => {
  const hosts = new Hosts('a', 'b');
  hosts.learn('a');
  hosts.ip('a', '10.42.0.2');
  hosts.ip('a', 'FD00:0::2');
  hosts.ip('a', 'nonsense');
  hosts.run(100);
  test.same(hosts.seen('b'), ['a/0 10.42.0.2 fd00::2']);
  test.equal(hosts.announcers.get('a')!.counters().get('bad-ip'), 1);
  hosts.announcers.get('a')!.handleMacExpired(hosts.cluster.now, VNI, MAC);
  hosts.run(100);
  test.same(hosts.seen('b'), []);
});

void t.test('an endpoint with too many addresses is reported, and keeps the assigned one', async (test) => {
  const hosts = new Hosts('a', 'b');
  hosts.announcers.get('a')!.announce(hosts.cluster.now, VNI, MAC, { name: 'router', ips: ['10.42.0.2'] });
  const others = Array.from({ length: 16 }, (_, i) => `10.42.1.${i}`);
  for (const ip of others) hosts.ip('a', ip);
  hosts.run(100);
  test.same(hosts.seen('b'), [['a/0 10.42.0.2', ...others.slice(1)].join(' ')]);
  test.same(hosts.cuts, ['addresses router']);
});

void t.test('a MAC that moves is followed within a second, and the loser withdraws', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  hosts.learn('a');
  hosts.ip('a', '10.42.0.2');
  hosts.run(100);
  hosts.learn('b');
  hosts.run(100);
  test.same(hosts.seen('c'), ['b/1 10.42.0.2'], 'with its address, which has not spoken yet');
  hosts.learn('a');
  hosts.run(100);
  test.same(hosts.seen('c'), ['a/2 10.42.0.2'], 'and back');
});

void t.test('two hosts that announce a MAC at once agree on one', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  hosts.learn('a');
  hosts.learn('b');
  hosts.run(1_000);
  test.equal(hosts.seen('c').length, 1);
  test.same(hosts.seen('a'), hosts.seen('c'));
});

void t.test('an address belongs to the local MAC that used it last', async (test) => {
  const hosts = new Hosts('a', 'b');
  hosts.learn('a');
  hosts.learn('a', MAC + 1);
  hosts.ip('a', '10.42.0.2');
  hosts.ip('a', '10.42.0.2', MAC + 1);
  hosts.run(100);
  test.same(hosts.seen('b'), ['a/0']);
  test.same(hosts.seen('b', MAC + 1), ['a/0 10.42.0.2']);
  for (let i = 0; i < 40; i++) hosts.ip('a', `10.42.1.${i}`);
  hosts.run(100);
  test.equal(hosts.seen('b')[0]!.split(' ').length, 17, 'sixteen addresses, the newest');
  test.match(hosts.seen('b')[0], / 10\.42\.1\.39$/);
});

void t.test('an IP that moves to another MAC is followed, and the loser withdraws it', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  hosts.cluster.wallOffsets.set('b', -60_000);
  hosts.learn('a');
  hosts.learn('b', MAC + 1);
  for (const ip of ['10.42.0.2', 'fd00::2']) {
    hosts.ip('a', ip);
    hosts.run(200);
    test.equal(hosts.owner('c', ip)?.mac, MAC);
    hosts.ip('b', ip, MAC + 1);
    hosts.run(200);
    test.equal(hosts.owner('c', ip)?.mac, MAC + 1, 'though the clock there is a minute behind');
    hosts.ip('a', ip);
    hosts.run(200);
    test.equal(hosts.owner('c', ip)?.mac, MAC, 'and back');
  }
  test.same(hosts.seen('c'), ['a/0 10.42.0.2 fd00::2']);
  test.same(hosts.seen('c', MAC + 1), ['b/0']);
});

void t.test('an IP that moves too often is ignored for a while', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  hosts.learn('a');
  hosts.learn('b', MAC + 1);
  let moves = 0;
  let last: number | undefined;
  for (let i = 0; i < 100; i++) {
    if (i % 2 === 0) hosts.ip('a', '10.42.0.2');
    else hosts.ip('b', '10.42.0.2', MAC + 1);
    hosts.run(50);
    const mac = hosts.owner('c', '10.42.0.2')?.mac;
    if (mac !== last) moves++;
    last = mac;
  }
  test.ok(moves <= 13, `${moves} moves`);
  test.equal(hosts.owner('a', '10.42.0.2')?.mac, last);
  test.equal(hosts.owner('b', '10.42.0.2')?.mac, last);
});

void t.test('an assigned IP is not taken over by an endpoint that merely uses it', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  const [a, b] = ['a', 'b'].map((name) => hosts.announcers.get(name)!) as [
    EndpointAnnouncer,
    EndpointAnnouncer,
  ];
  const assigned = { ips: ['10.43.0.2'], name: 'web' };
  const sure = (ip: string): unknown => {
    const row = [...hosts.views.get('c')!.wanted()].find((r) => r.op === 'neighbour-put' && r.ip === ip);
    return row?.op === 'neighbour-put' ? [row.mac, row.isSure] : undefined;
  };
  a.announce(hosts.cluster.now, VNI, MAC, assigned);
  for (const mac of [MAC + 1, MAC + 2]) hosts.learn(mac === MAC + 1 ? 'a' : 'b', mac);
  hosts.run(200);
  hosts.ip('a', '10.43.0.2', MAC + 1);
  hosts.ip('b', '10.43.0.2', MAC + 2);
  hosts.ip('a', '10.43.0.3');
  hosts.run(200);
  test.equal(a.counters().get('ip-assigned-elsewhere'), 1);
  test.equal(b.counters().get('ip-assigned-elsewhere'), 1);
  test.same(sure('10.43.0.2'), [MAC, true]);
  test.same(sure('10.43.0.3'), [MAC, false], 'what it only uses is not sure');
  a.announce(hosts.cluster.now, VNI, MAC, { ...assigned, name: 'other' });
  hosts.run(200);
  test.same(hosts.seen('c'), ['a/0 10.43.0.2 10.43.0.3'], 'another name takes nothing away');

  b.announce(hosts.cluster.now, VNI, MAC + 3, assigned);
  hosts.run(200);
  test.same(sure('10.43.0.2'), [MAC + 3, true], 'assigned again it is the later one');
  b.withdraw(hosts.cluster.now, VNI, MAC + 3);
  hosts.run(200);
  test.same(sure('10.43.0.2'), [MAC, true], 'which goes');
  hosts.learn('a');
  a.withdraw(hosts.cluster.now, VNI, MAC);
  hosts.run(200);
  test.same(sure('10.43.0.2'), [MAC, false], 'nobody vouches for it any more');
});

void t.test('a reassigned IP is reported, so that neighbour entries are updated', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  const [a, b] = ['a', 'b'].map((name) => hosts.announcers.get(name)!) as [
    EndpointAnnouncer,
    EndpointAnnouncer,
  ];
  const events = (): unknown[] => {
    const taken = [...hosts.views.values()].map((view) => {
      const macs = [];
      for (let e = view.pollEvent(); e !== undefined; e = view.pollEvent()) macs.push(e.mac);
      return macs;
    });
    return taken;
  };
  const assigned = { ips: ['10.43.0.2'], name: 'web' };
  a.announce(hosts.cluster.now, VNI, MAC, assigned);
  hosts.run(200);
  test.same(events(), [[], [], []], 'the first');
  a.withdraw(hosts.cluster.now, VNI, MAC);
  hosts.run(60_000);
  a.announce(hosts.cluster.now, VNI, MAC, assigned);
  hosts.run(200);
  test.same(events(), [[], [], []], 'the same again');
  a.withdraw(hosts.cluster.now, VNI, MAC);
  hosts.run(200);
  hosts.learn('b', MAC + 1);
  hosts.ip('b', '10.43.0.2', MAC + 1);
  hosts.run(200);
  b.announce(hosts.cluster.now, VNI, MAC + 1, assigned);
  hosts.run(200);
  test.same(events(), [[MAC + 1], [MAC + 1], [MAC + 1]], 'another, on every host');
});

void t.test('two machines with one MAC do not raise the sequence forever', async (test) => {
  const hosts = new Hosts('a', 'b');
  for (let i = 0; i < 40; i++) {
    hosts.learn(i % 2 === 0 ? 'a' : 'b');
    hosts.run(50);
  }
  const [claim] = hosts.seen('a');
  test.ok(Number(claim!.split('/')[1]) <= 14, claim!);
  const frozen = (name: string): number => hosts.announcers.get(name)!.counters().get('endpoint-frozen') ?? 0;
  test.ok(frozen('a') + frozen('b') > 0);
});

void t.test(
  'restored endpoints are announced again; silent ones expire after the ageing time',
  async (test) => {
    const hosts = new Hosts('a', 'b');
    const a = hosts.announcers.get('a')!;
    hosts.learn('b', MAC + 2);
    hosts.run(100);
    a.restore(hosts.cluster.now, [
      { vni: VNI, mac: MAC, ips: ['10.42.0.2'] },
      { vni: VNI, mac: MAC + 1, ips: [] },
      { vni: VNI, mac: MAC + 2, ips: [] },
    ]);
    hosts.run(100);
    test.same(hosts.seen('b'), ['a/0 10.42.0.2']);
    test.same(hosts.seen('b', MAC + 2), ['b/0'], 'somebody else has it by now');
    hosts.ip('b', '10.42.0.2', MAC + 2);
    hosts.run(100);
    test.same(hosts.seen('b'), ['a/0'], 'what was restored is older than whatever is said');
    hosts.learn('a', MAC + 1);
    hosts.run(300_000);
    test.same(hosts.seen('b'), []);
    test.same(hosts.seen('b', MAC + 1), ['a/0']);
    test.same([...a.announced()], [{ vni: VNI, mac: MAC + 1, ips: [] }]);
    test.equal(a.nextDeadline(), Infinity);
  },
);

void t.test('errors beyond the limits are counted', async (test) => {
  const cluster = new Cluster(testSeed(), { recordsPerLog: 2 });
  const state = cluster.start('a', [VNI]);
  const view = new ForwardingView({ self: 'a', maxPayload: 1_450 }, state);
  const a = new EndpointAnnouncer({ self: 'a', wall: () => 1, view }, state);
  for (let i = 0; i < 5; i++) a.handleMacLearned(cluster.now, VNI, MAC + i);
  test.equal(a.counters().get('endpoint-refused'), 3);
  a.removeNetwork(cluster.now, VNI);
  test.same([...a.announced()], []);
});

void t.test('an endpoint is announced before it sends traffic, until it is withdrawn', async (test) => {
  const hosts = new Hosts('a', 'b');
  const announcer = hosts.announcers.get('a')!;
  const now = (): number => hosts.cluster.now;
  announcer.announce(now(), VNI, MAC, { ips: ['10.43.0.2', 'nonsense', 'fd43:0::2'], name: 'web' });
  hosts.run(200);
  test.same(hosts.seen('b'), ['a/0 10.43.0.2 fd43::2']);
  test.equal(announcer.counters().get('bad-ip'), 1);
  test.same([...announcer.locals(VNI)], [{ mac: MAC, ips: ['10.43.0.2', 'fd43::2'], name: 'web' }]);
  test.equal(announcer.count(VNI), 1);
  test.equal(announcer.count(VNI, MAC), 0);
  hosts.learn('a');
  announcer.handleMacExpired(now(), VNI, MAC);
  hosts.run(400_000);
  test.same(hosts.seen('b'), ['a/0 10.43.0.2 fd43::2'], 'silence does not end it');
  announcer.withdraw(now(), VNI, MAC);
  hosts.run(200);
  test.same(hosts.seen('b'), []);
});

void t.test(
  'a service keeps the start time of its first backend, even when all backends were replaced',
  async (test) => {
    const hosts = new Hosts('a', 'b');
    const announce = (name: string, last: number): void => {
      const said = { ips: [`10.43.0.${last}`], name: `web-${last}`, aliases: ['Web'] };
      hosts.announcers.get(name)!.announce(hosts.cluster.now, VNI, MAC + last, said);
      hosts.run(200);
    };
    const since = (last: number): (number | undefined)[] =>
      hosts.views
        .get('b')!
        .named(VNI, `web-${last}`)
        .map(({ role, ips }) => role?.sinceMs ?? ips[0]?.sinceMs);
    announce('a', 1);
    const first = since(1);
    test.ok(first[0]! > WALL_MS);
    announce('b', 2);
    hosts.announcers.get('a')!.withdraw(hosts.cluster.now, VNI, MAC + 1);
    hosts.run(200);
    announce('a', 3);
    hosts.announcers.get('b')!.withdraw(hosts.cluster.now, VNI, MAC + 2);
    announce('a', 3);
    test.strictSame(since(3), first);
  },
);

void t.test('a withdrawn endpoint that is still seen stays announced without its name', async (test) => {
  const hosts = new Hosts('a', 'b');
  const announcer = hosts.announcers.get('a')!;
  hosts.learn('a');
  announcer.announce(hosts.cluster.now, VNI, MAC, { ips: ['10.43.0.2'], name: 'x'.repeat(100) });
  test.equal([...announcer.locals(VNI)][0]?.name.length, 64, 'as long as a record holds');
  announcer.withdraw(hosts.cluster.now, VNI, MAC);
  hosts.run(200);
  test.same(hosts.seen('b'), ['a/0 10.43.0.2']);
  test.equal([...announcer.locals(VNI)][0]?.name, '');
});

void t.test(
  'an endpoint that moves to another host gets a higher sequence, and returns when the other is gone',
  async (test) => {
    const hosts = new Hosts('a', 'b');
    const [a, b] = ['a', 'b'].map((name) => hosts.announcers.get(name)!) as [
      EndpointAnnouncer,
      EndpointAnnouncer,
    ];
    a.announce(hosts.cluster.now, VNI, MAC, { ips: ['10.43.0.2'], name: '' });
    hosts.run(200);
    b.announce(hosts.cluster.now, VNI, MAC, { ips: ['10.43.0.3'], name: '' });
    hosts.run(500);
    test.same(hosts.seen('a'), ['b/1 10.43.0.3'], 'the later host has it, the earlier is silent');
    b.withdraw(hosts.cluster.now, VNI, MAC);
    hosts.run(500);
    test.same(hosts.seen('b'), ['a/0 10.43.0.2'], 'it was there all the time');
    a.removeNetwork(hosts.cluster.now, VNI);
    hosts.run(500);
    test.same(hosts.seen('b'), [], 'and goes with the network');
  },
);
