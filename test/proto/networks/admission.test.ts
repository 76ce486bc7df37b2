import t from 'tap';
import { WireError } from '../../../proto/bytes.ts';
import {
  admittedNetworks,
  decodeSurvey,
  encodeSurvey,
  findClashes,
} from '../../../proto/networks/admission.ts';
import type { Survey } from '../../../proto/networks/admission.ts';
import { NetworkRegistry } from '../../../proto/networks/registry.ts';
import { resolveNetworks } from '../../../proto/networks/resolve.ts';
import type { MadeNetwork, NetworkOrigin, NetworkValue } from '../../../proto/state/values/network.ts';

const OVERLAY: NetworkValue = {
  name: 'overlay',
  vni: 4_096,
  subnet: '10.42.0.0/16',
  gateway: '',
  mtu: 1_450,
  encrypted: false,
};

function made(digit: string, name: string, vni: number, origin: Partial<NetworkOrigin> = {}): MadeNetwork {
  const chosen = { vni: false, subnet: false, mtu: true };
  const rest = { revision: 0, subnet6: '', gateway6: '', internal: false, labels: {}, chosen };
  return {
    ...OVERLAY,
    name,
    vni,
    made: { id: digit.repeat(32), creator: 'a', hlc: 500n, ...rest, ...origin },
  };
}

const BLUE = made('a', 'blue', 1);
const REMOVAL = { atMs: 2, name: 'grey', by: 'a' };
const SURVEY: Survey = {
  networks: [BLUE, OVERLAY],
  removed: [{ id: 'f'.repeat(32), record: REMOVAL }],
  pools: [
    {
      network: BLUE.made.id,
      family: 4,
      lineage: { atMs: 1_700_000_000_000, origin: 'a' },
      incarnations: [7, 2 ** 32 - 1],
    },
  ],
};

void t.test('a survey round-trips, and a truncated entry is refused', async (test) => {
  const entries = encodeSurvey(SURVEY);
  test.strictSame(decodeSurvey([...entries, Uint8Array.of(99, 1)]), SURVEY);
  for (const entry of entries)
    for (const length of [0, 1, entry.length - 1])
      test.throws(() => decodeSurvey([entry.subarray(0, length)]), WireError);
});

void t.test('clashes between a newcomer’s networks and the cluster’s are detected', async (test) => {
  const cases: [NetworkValue, boolean, string][] = [
    [made('b', 'blue', 1), true, 'an equal network with another ID'],
    [made('b', 'red', 1), true, 'the same VNI'],
    [made('b', 'red', 4_096), true, 'the VNI of a configured network'],
    [made('f', 'red', 2), true, 'a network that the cluster has removed'],
    [made('b', 'red', 2), false, 'an overlapping subnet'],
    [made('a', 'blue', 1, { revision: 9 }), false, "the cluster's own network"],
    [{ ...OVERLAY, mtu: 8_950 }, false, 'a configuration with another MTU'],
    [{ ...OVERLAY, encrypted: true }, true, 'a configuration with other encryption'],
    [{ ...OVERLAY, subnet: '10.9.0.0/16' }, true, 'a configuration with another subnet'],
    [{ ...OVERLAY, name: 'blue', vni: 1 }, false, 'a configuration that equals a created network'],
  ];
  for (const [own, isClash, title] of cases)
    test.equal(findClashes([own], SURVEY).length > 0, isClash, title);
});

void t.test("a newcomer's networks count as the newest, even if its clock is behind", async (test) => {
  const [old, kept] = [made('b', 'blue', 1, { hlc: 1n }), made('c', 'red', 2, { hlc: 2n })];
  const gone = [{ id: 'd'.repeat(32), atMs: 1, name: 'green', by: 'b' }];
  const changed = made('a', 'blue', 1, { revision: 9, labels: { 'overlayd.guard': 'off' } });
  const saved = admittedNetworks({ made: [old, kept, changed], gone }, SURVEY, 3n);
  test.strictSame(saved, {
    made: [BLUE, made('c', 'red', 2, { hlc: 501n })],
    gone: [{ id: 'f'.repeat(32), ...REMOVAL }],
    setAside: [old],
  });
  const registry = new NetworkRegistry(new NetworkRegistry(saved).saved());
  test.same(
    [registry.isGone(old.made.id), registry.gone.has(old.made.id)],
    [true, false],
    'no removal is announced',
  );
});

void t.test(
  'the cluster’s networks and options win over a newcomer’s also if the survey lacks them',
  async (test) => {
    const own = [
      made('b', 'blue', 3, { hlc: 1n }),
      made('a', 'blue', 1, { revision: 9, labels: { mode: 'own' } }),
    ];
    const registry = new NetworkRegistry(
      admittedNetworks({ made: own, gone: [] }, { networks: [], removed: [], pools: [] }, 600n),
    );
    registry.merge(BLUE);
    test.strictSame(
      resolveNetworks({ made: registry.made.values(), configured: [], uses: [] }).networks[0]?.made,
      BLUE,
    );
  },
);
