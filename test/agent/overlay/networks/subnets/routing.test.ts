import t from 'tap';
import {
  TRACKED_ENDPOINTS_MAX,
  selectTracked,
  routingOf,
} from '../../../../../agent/overlay/networks/subnets/routing.ts';
import { resolveNetworks } from '../../../../../proto/networks/resolve.ts';
import type { HostUse } from '../../../../../proto/networks/resolve.ts';
import type { MadeNetwork } from '../../../../../proto/state/values/network.ts';

/** The id is the digit that the name ends with; higher ones are younger. */
function network(
  name: string,
  subnet: string,
  more: { encrypted?: boolean; isRouted?: boolean } = {},
): MadeNetwork {
  const digit = name.at(-1)!;
  const { encrypted = false, isRouted = true } = more;
  return {
    name,
    vni: 100 + Number(digit),
    subnet,
    gateway: '',
    mtu: 1_450,
    encrypted,
    made: {
      id: digit.repeat(32),
      creator: 'a',
      hlc: BigInt(digit),
      revision: 0,
      subnet6: '',
      gateway6: '',
      internal: false,
      labels: isRouted ? { 'overlayd.routed': 'true' } : {},
      chosen: { vni: false, subnet: false, mtu: true },
    },
  };
}

const resolved = (...made: MadeNetwork[]) => resolveNetworks({ made, configured: [], uses: [] });
const id = (digit: number): string => String(digit).repeat(32);
const names = (networks: readonly { readonly value: { readonly name: string } }[]): string[] =>
  networks.map(({ value }) => value.name);
const NOBODY: ReadonlySet<string> = new Set();

void t.test('of two networks with common addresses the older one is routed', async (test) => {
  const { networks, refused } = routingOf(
    resolved(
      network('a3', '10.1.128.0/20'),
      network('b2', '10.1.0.0/16'),
      network('c1', '10.2.0.0/16'),
      network('d4', '10.2.0.0/16', { isRouted: false }),
    ),
  );
  test.same(names(networks), ['c1', 'b2']);
  test.same(
    refused.map(({ network: { value }, by }) => [value.name, by.value.name]),
    [['a3', 'b2']],
  );
});

void t.test('a host reads what its own networks are routed to', async (test) => {
  const resolution = resolved(
    network('a1', '10.1.0.0/16'),
    network('b2', '10.2.0.0/16'),
    network('sealed3', '10.3.0.0/16', { encrypted: true }),
    network('sealed4', '10.4.0.0/16', { encrypted: true }),
    network('plain5', '10.5.0.0/16', { isRouted: false }),
  );
  const routing = routingOf(resolution);
  const read = (...members: number[]): string[] =>
    names(selectTracked(routing, new Set(members.map(id)), NOBODY, [], 9).tracked);
  test.same(read(), [], 'it has none');
  test.same(read(5), [], 'none of them is routed');
  test.same(read(1), ['b2'], 'in clear');
  test.same(read(3), ['sealed4']);
  test.same(read(1, 3), ['b2', 'sealed4']);
  const first = resolution.networks.filter(({ value: { name } }) => ['b2', 'plain5'].includes(name));
  const always = (member: number): string[] =>
    names(selectTracked(routing, new Set([id(member)]), NOBODY, [], 9, first).tracked);
  test.same(
    [always(9), always(1)],
    [
      ['b2', 'plain5'],
      ['b2', 'plain5'],
    ],
    'and what it always reads',
  );
  test.same(always(5), ['b2'], 'but where it takes part');
});

void t.test(
  'beyond the limits the newest networks are left, and one that is read is not left for little',
  async (test) => {
    const routing = routingOf(
      resolved(...[1, 2, 3, 4].map((digit) => network(`n${digit}`, `10.${digit}.0.0/16`))),
    );
    const members = new Set([id(1)]);
    const use = (digit: number, endpoints: number): HostUse => {
      return { owner: 'b', vni: 100 + digit, id: id(digit), isAttached: false, endpoints, names: [] };
    };
    const few = selectTracked(routing, members, NOBODY, [], 2);
    test.same([names(few.tracked), names(few.untracked)], [['n2', 'n3'], ['n4']]);
    const uses = [use(2, 10), use(2, 10), use(3, TRACKED_ENDPOINTS_MAX - 100), use(4, 10)];
    const many = selectTracked(routing, members, NOBODY, uses, 9);
    test.same([names(many.tracked), names(many.untracked)], [['n2', 'n4'], ['n3']]);
    test.same(names(selectTracked(routing, members, new Set([id(3)]), uses, 9).tracked), ['n2', 'n3']);
  },
);
