import t from 'tap';
import { Hosts } from '../../../../agent/overlay/policy/hosts.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { STAND_INS } from '../../../../proto/policy/classes.ts';
import { SeededRng, below } from '../../../../proto/rng.ts';
import { encodeMeta } from '../../../../proto/swim/meta.ts';
import { testSeed } from '../../../seed.ts';

function cluster() {
  const [members, vteps] = [new Map<string, object>(), new Map<string, { peer: number }>()];
  const listings = { count: 0 };
  const source = new Signal<Set<string>>();
  const interfaces = new Signal<string[]>();
  const options = {
    sources: [source],
    interfaces,
    swim: {
      self: { name: 'self' },
      member: (name: string) => members.get(name),
      members() {
        listings.count++;
        return [...members.values()];
      },
    },
    known: { hosts: [] },
    view: { vteps: () => vteps },
  } as never;
  const set = (name: string, peer: number, state = 'alive') => {
    const ip = `192.0.2.${peer}`;
    const meta = encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 1, epoch: 1n });
    members.set(name, { name, addr: { ip }, meta, state });
    const vtep = { ip, announcedIp: ip, peer };
    if (state === 'left') vteps.delete(name);
    else vteps.set(name, vtep);
    return new Set([name]);
  };
  return { hosts: new Hosts(options), reference: new Hosts(options), listings, set, source, interfaces };
}

void t.test('a join, a death and a return list no members', async (test) => {
  const { hosts, listings, set } = cluster();
  test.match(hosts.update(set('a', 1)), { addresses: true, peers: true });
  for (const state of ['dead', 'alive'])
    test.strictSame(hosts.update(set('a', 1, state)), {
      addresses: false,
      peers: false,
    });
  test.equal(listings.count, 0);
});

void t.test('reading the changed hosts gives the same result as reading all', async (test) => {
  const { hosts, reference, set } = cluster();
  const rng = new SeededRng(testSeed());
  const factsOf = (each: Hosts) => [Object.fromEntries(each.addresses), each.ownerOf('h0')];
  for (let step = 0; step < 200; step++) {
    const state = ['alive', 'dead', 'left'][below(rng, 3)];
    hosts.update(set(`h${below(rng, 4)}`, 1 + below(rng, 6), state));
    reference.update();
    if (!test.strictSame(factsOf(hosts), factsOf(reference), `step ${step}`)) return;
  }
});

void t.test(
  'each watcher learns of a change, and the cluster is followed until the last one ends',
  async (test) => {
    const { hosts, set, source } = cluster();
    const told: string[] = [];
    const watch = (name: string) => hosts.watch(({ addresses }) => addresses && told.push(name));
    const unwatchPolicy = watch('policy');
    const unwatchEgress = watch('egress');

    source.emit(set('a', 1));
    unwatchPolicy();
    source.emit(set('b', 2));
    test.strictSame(told, ['policy', 'egress', 'egress']);

    unwatchEgress();
    test.notOk(source.isWatched);
  },
);

void t.test('an address of an interface belongs to this host, but is not an announced one', async (test) => {
  const { hosts, set, interfaces } = cluster();
  test.teardown(hosts.watch(() => undefined));
  set('self', 1);
  interfaces.emit(['127.0.0.1/8', '192.0.2.1/24', '192.0.2.7/24']);

  test.strictSame(hosts.announcedAddresses(), ['192.0.2.1']);
  test.strictSame(hosts.ownAddresses, ['192.0.2.1', '192.0.2.7']);
  test.equal(hosts.addresses.get('192.0.2.7'), 'self');

  test.ok(hosts.update(set('self', 7)).addresses, 'this host now announces its other address');
});

void t.test('a new prefix length of an own address is a change of the addresses', async (test) => {
  const { hosts, set, interfaces } = cluster();
  let changes = 0;
  const unwatch = hosts.watch(({ addresses }) => (changes += Number(addresses)));
  set('self', 1);

  for (const cidr of ['192.0.2.1/32', '192.0.2.1/24', '192.0.2.1/24']) interfaces.emit([cidr]);
  test.equal(changes, 2);
  test.strictSame(hosts.lans, ['192.0.2.0/24']);
  test.notOk(hosts.update().addresses);

  unwatch();
  test.notOk(interfaces.isWatched);
});

void t.test(
  "a host's address counts only from that host, unless several hosts send from it",
  async (test) => {
    const { hosts, set, interfaces } = cluster();
    test.teardown(hosts.watch(() => undefined));
    set('self', 1);
    set('a', 2);
    interfaces.emit(['192.0.2.1/24', `${STAND_INS[4]}/32`]);
    test.strictSame([hosts.originOf('192.0.2.1'), hosts.originOf('192.0.2.2')], ['host-link', 2]);
    test.notOk(hosts.addresses.has(STAND_INS[4]), 'the stand-in address belongs to no host');

    test.match(hosts.update(set('b', 2)), { addresses: true });
    test.equal(hosts.originOf('192.0.2.2'), undefined);
  },
);
