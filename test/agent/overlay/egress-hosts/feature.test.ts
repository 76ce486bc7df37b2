/** The choice among a destination's hosts, and the lifetime of a network's set. */
import tap from 'tap';
import type { Test } from 'tap';
import { EgressHostsFeature } from '../../../../agent/overlay/egress-hosts/feature.ts';
import type { EgressHostsOptions } from '../../../../agent/overlay/egress-hosts/feature.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { EGRESS_MEMBERS_MAX, egressSetKey } from '../../../../proto/policy/rows.ts';
import type { SetMember } from '../../../../proto/policy/rows.ts';
import { expectMatch } from '../../../match.ts';
import { recordingLog } from '../../recording-log.ts';

const NOW_MS = 1_800_000_000_000;
const networkWith = (list: string) => ({ id: 'id', name: 'blue', labels: { 'overlayd.egress-via': list } });

function open(t: Test, list: string, hostIps: readonly string[] = []) {
  t.capture(Date, 'now', () => NOW_MS);
  const changed = new Signal();
  const sets = new Map<string, readonly SetMember[]>();
  const facts = {
    networks: [networkWith(list)],
    joined: [{ index: 4, id: 'id' }],
    alive: ['a', 'b'],
    roster: [] as object[],
    peers: { a: { peer: 1 }, b: { peer: 2 } } as Record<string, object>,
    denied: '',
  };
  const feature = new EgressHostsFeature({
    running: { now: { nodeName: 'self', sharedLans: [] } },
    networks: {
      definitions: {
        changed,
        all: () => facts.networks,
        find: () => undefined,
        role: { mayUse: (_: string, host: string) => host !== facts.denied },
      },
      joined: { changed: new Signal(), list: () => facts.joined, passive: () => [] },
      previousLabels: new Map([['id', networkWith(list).labels]]),
    },
    gossip: {
      swim: {
        self: { name: 'self' },
        member: (host: string) => ({ state: facts.alive.includes(host) ? 'alive' : 'dead' }),
      },
    },
    state: { claims: () => [], put() {}, delete() {} },
    downHosts: { remembered: () => facts.roster },
    hosts: {
      watch: () => () => {},
      update() {},
      ownCidrs: ['192.0.2.1/24'],
      announcedAddresses: () => [...hostIps],
    },
    reconciler: {
      view: { vtep: (host: string) => facts.peers[host] },
      changed: { peers: new Signal() },
    },
    dataplane: { policy: { setMembers: (key: string, members: SetMember[]) => sets.set(key, members) } },
    log: recordingLog().log,
  } as unknown as EgressHostsOptions);
  t.teardown(() => feature.close());
  /** Returns the owner of the widest prefix after a change. */
  const after = (change: Partial<typeof facts>) => {
    Object.assign(facts, change);
    changed.emit();
    const [widest] = sets.get(egressSetKey(4)) ?? [];
    return widest === undefined ? 'no set' : (widest.owner ?? 'unreachable');
  };
  return { feature, after };
}

void tap.test('the first usable host applies', async (t) => {
  const { after } = open(t, 'internet@a+internet@b');
  const roster = (state: string, ageMs: number) => [{ name: 'a', state, sinceMs: NOW_MS - ageMs }];
  t.equal(after({}), 1);
  t.equal(after({ denied: 'a' }), 2);
  t.equal(after({ alive: ['a'], roster: [] }), 'unreachable');
  t.equal(
    after({ denied: '', alive: ['b'], roster: roster('down', 14_000) }),
    1,
    'a restart causes no switch',
  );
  t.equal(after({ roster: roster('down', 15_000) }), 2);
  t.equal(after({ roster: roster('down', -3_600_000) }), 2, 'a step of the clock does not revive a host');
  t.equal(after({ roster: [] }), 2, 'a host that has left gets no grace');
  t.equal(
    after({ roster: roster('up', 60_000), peers: {} }),
    0,
    'a restarted daemon waits for its earlier choice',
  );
  t.equal(after({ networks: [networkWith('internet@a+internet@self')] }), 'local');
});

void tap.test('a host without a standby stays in use for as long as a handover can take', async (t) => {
  const { after } = open(t, 'internet@a+192.168.1.0/24@b');
  const downFor = (ageMs: number) => [{ name: 'a', state: 'down', sinceMs: NOW_MS - ageMs }];
  t.equal(after({ alive: ['b'], roster: downFor(29_000) }), 1);
  t.equal(after({ roster: downFor(30_000) }), 'unreachable');
});

void tap.test('a set stays for as long as the data path has its network', async (t) => {
  const { feature, after } = open(t, 'internet@a');
  t.equal(after({ networks: [] }), 1);
  t.notOk(feature.hasOptionChanged);
  t.equal(
    after({ networks: [networkWith('dns:example.org@a')] }),
    'unreachable',
    'an unreadable list closes',
  );
  t.ok(feature.hasOptionChanged);
  t.equal(after({ joined: [] }), 'no set');
});

void tap.test('a set beyond the limit closes its network, and is reported', async (t) => {
  const ips = Array.from({ length: EGRESS_MEMBERS_MAX }, (_, i) => `198.18.${i >> 8}.${i & 255}`);
  const { feature, after } = open(t, 'internet@a', ips);
  t.equal(after({}), 'unreachable');
  expectMatch(t, feature.limits(), [{ what: /"blue" has no outbound access/ }]);
  t.equal(after({ networks: [networkWith('none')] }), 'no set');
  t.same(feature.limits(), []);
});
