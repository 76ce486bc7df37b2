/**
 * Floating addresses in virtual time. The machines reply to probes for the addresses that they really have.
 */
import t from 'tap';
import { AddressChecks, CHECKS_PER_MAC } from '../../../proto/view/address-checks.ts';
import { Hosts, MAC, VNI } from './announcer-hosts.ts';

const VIP = '10.42.9.9';
const HEALED_MS = 7_000;

interface Machine {
  readonly host: string;
  readonly mac: number;
}

const MASTER = { host: 'a', mac: MAC };
const NEAR = { host: 'a', mac: MAC + 1 };
const FAR = { host: 'b', mac: MAC + 2 };

class Segment extends Hosts {
  /** The MACs that have the floating address. */
  readonly holders = new Set<number>();
  /** The MAC of each probe and of each announcement. */
  readonly probed: number[] = [];
  readonly announced: number[] = [];
  /** The number of further probes that are lost. */
  losses = 0;

  constructor(areDeclared = true) {
    super('a', 'b', 'c');
    for (const { host, mac } of [MASTER, NEAR, FAR]) {
      const declared = { name: '', ips: [`10.42.0.${mac - MAC + 2}`] };
      if (areDeclared) this.announcers.get(host)!.announce(this.cluster.now, VNI, mac, declared);
      this.learn(host, mac);
    }
    for (const announcer of this.announcers.values()) announcer.startChecks(this.cluster.now);
    this.onCheck = (host, { type, ...address }) => {
      if (type !== 'probe') return;
      this.probed.push(address.mac);
      if (this.losses-- > 0 || !this.holders.has(address.mac)) return;
      if (this.announcers.get(host)!.handleProbeReply(this.cluster.now, address))
        this.announced.push(address.mac);
    };
  }

  take({ host, mac }: Machine, forMs = 3_000): void {
    this.holders.add(mac);
    this.ip(host, VIP, mac);
    this.run(forMs);
  }

  get holder(): number | undefined {
    return this.owner('c', VIP)?.mac;
  }
}

void t.test(
  'the master gets its address back, wherever the backup is and whenever it drops it',
  async (test) => {
    for (const backup of [NEAR, FAR]) {
      for (const areDeclared of [true, false]) {
        const segment = new Segment(areDeclared);
        segment.take(MASTER);
        for (const splitMs of [100, 1_900, 2_600, 60_000]) {
          segment.take(backup, splitMs);
          test.equal(segment.holder, backup.mac, 'the later announcement wins while both have the address');
          segment.holders.delete(backup.mac);
          segment.announced.length = 0;
          segment.run(HEALED_MS);
          test.equal(segment.holder, MASTER.mac);
          test.same([...new Set(segment.announced)], [MASTER.mac]);
        }
      }
    }
  },
);

void t.test('a holder survives two lost probes, and is found again after more', async (test) => {
  const segment = new Segment();
  segment.take(MASTER);
  const { sinceMs } = segment.owner('c', VIP)!;
  segment.losses = 2;
  segment.run(10_000);
  test.equal(segment.owner('c', VIP)?.sinceMs, sinceMs);
  segment.losses = Infinity;
  segment.run(60_000);
  test.equal(segment.holder, undefined);
  segment.losses = 0;
  segment.run(2_100);
  test.equal(segment.holder, MASTER.mac);
});

void t.test('only the holder is probed, and an abandoned address is forgotten', async (test) => {
  const segment = new Segment();
  segment.ip('a', 'fe80::1');
  segment.ip('a', '10.42.0.2');
  segment.run(10_000);
  test.same(segment.probed, [], 'assigned and link-local addresses are not checked');
  segment.take(MASTER);
  segment.take(FAR);
  segment.probed.length = segment.announced.length = 0;
  segment.run(20_000);
  test.same(segment.probed, Array(10).fill(FAR.mac));
  test.same(segment.announced, [], 'a confirmed address is not announced again');
  segment.holders.clear();
  segment.run(HEALED_MS);
  test.equal(segment.holder, undefined);
  segment.run(610_000);
  for (const announcer of segment.announcers.values()) test.equal(announcer.nextDeadline(), Infinity);
});

void t.test('a former holder is not asked for an address that has been assigned since', async (test) => {
  const segment = new Segment();
  segment.take(MASTER);
  segment.announcers.get('b')!.announce(segment.cluster.now, VNI, MAC + 9, { name: '', ips: [VIP] });
  segment.run(2_000);
  segment.probed.length = 0;
  segment.run(20_000);
  test.equal(segment.holder, MAC + 9);
  test.same(segment.probed, []);
  test.notOk(
    segment.announcers.get('a')!.handleProbeReply(segment.cluster.now, { ...MASTER, vni: VNI, ip: VIP }),
  );
});

void t.test('the master gets its address back when the backup is removed', async (test) => {
  const segment = new Segment();
  segment.take(MASTER);
  segment.take(FAR);
  segment.announcers.get('b')!.removeNetwork(segment.cluster.now, VNI);
  segment.run(2_000);
  test.equal(segment.holder, MASTER.mac);
});

void t.test(
  'an address that is frozen after many moves still leaves a MAC that has dropped it',
  async (test) => {
    const segment = new Segment();
    for (let i = 0; i < 8; i++) segment.take(i % 2 === 0 ? NEAR : MASTER, 100);
    test.equal(segment.holder, NEAR.mac);
    segment.holders.delete(NEAR.mac);
    segment.run(HEALED_MS);
    test.equal(segment.holder, MASTER.mac);
  },
);

void t.test('a restored holder does not outrank an announcement whose record is in transit', async (test) => {
  for (const areDeclared of [true, false]) {
    const segment = new Segment(areDeclared);
    const announcer = segment.announcers.get(FAR.host)!;
    const address = { vni: VNI, mac: FAR.mac, ip: VIP };
    announcer.restore(segment.cluster.now, [{ vni: VNI, mac: FAR.mac, ips: [VIP], floating: [VIP] }]);
    segment.holders.add(FAR.mac);
    segment.run(200);
    test.equal(segment.holder, FAR.mac);
    segment.take(MASTER, 0);
    // The holder replies a millisecond after the announcement.
    segment.cluster.wallOffsets.set(FAR.host, 1);
    announcer.handleProbeReply(segment.cluster.now, address);
    segment.run(HEALED_MS);
    test.equal(segment.holder, MASTER.mac);
  }
});

void t.test('the other hosts report each new holder, so that neighbour entries are updated', async (test) => {
  for (const areDeclared of [true, false]) {
    const segment = new Segment(areDeclared);
    const reported = (host: string): unknown[] => {
      const view = segment.views.get(host)!;
      const events = [];
      for (let event = view.pollEvent(); event !== undefined; event = view.pollEvent()) events.push(event);
      return events;
    };
    const at = ({ mac }: Machine): unknown => ({ type: 'reassigned-ip', network: 0, ip: VIP, mac });
    segment.ip(MASTER.host, 'fe80::1');
    segment.take(MASTER);
    test.same(reported('b'), areDeclared ? [at(MASTER)] : [], 'a learned address floats only once it moves');
    reported('c');
    segment.take(FAR);
    segment.holders.delete(FAR.mac);
    segment.run(60_000);
    test.same(['a', 'b', 'c'].map(reported), [[at(FAR)], [at(MASTER)], [at(FAR), at(MASTER)]]);
    for (const view of segment.views.values()) view.reportFloating();
    test.same(['a', 'b', 'c'].map(reported), [[], [at(MASTER)], [at(MASTER)]]);
  }
});

void t.test('the MAC of a VRRP router is never frozen at the backup', async (test) => {
  const hosts = new Hosts('a', 'b', 'c');
  const mac = 0x00_00_5e_00_01_33;
  for (let i = 0; i < 21; i++) {
    const host = i % 2 === 0 ? 'a' : 'b';
    hosts.learn(host, mac);
    hosts.run(500);
    test.same(hosts.seen('c', mac), [`${host}/${i}`]);
  }
  test.equal(hosts.views.get('c')!.pollEvent(), undefined, 'it is not reported as a duplicate');
});

void t.test('the checks are bounded for each MAC and for each second', async (test) => {
  const checks = new AddressChecks(({ ip }) => (ip === '10.42.0.0' ? 'own' : 'none'));
  for (let mac = 0; mac < 100; mac++)
    for (let i = 0; i < 100; i++) checks.add({ vni: VNI, mac, ip: `10.42.0.${i}` });
  test.equal(checks.ipsOf(VNI, 0).length, CHECKS_PER_MAC);
  test.equal(checks.ipsOf(VNI, 0)[0], '10.42.0.0', 'former addresses make room first');
  test.same(checks.handleDeadline(60_000), [], 'no probe is sent before the start');
  checks.start(0);
  const rounds = Array.from({ length: 13 }, (_, i) => checks.handleDeadline((i + 1) * 1_000));
  test.equal(Math.max(...rounds.map(({ length }) => length)) <= 256, true);
  test.equal(new Set(rounds.flat().map(({ mac }) => mac)).size, 100, 'every MAC has its turn');
});
