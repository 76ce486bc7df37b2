/** What the pools tell the services about a service block, and what they learn of the virtual IPs. */
import t from 'tap';
import type { Test } from 'tap';
import { ServiceBlocks } from '../../../../agent/overlay/ipam/service-blocks.ts';
import type { ServiceBlocksOptions } from '../../../../agent/overlay/ipam/service-blocks.ts';
import { encodeText } from '../../../../proto/bytes.ts';
import { blockText, parseBlock } from '../../../../proto/ipam/block.ts';
import { addressText } from '../../../../proto/prefix.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { stateOf } from '../../../sim/range-cluster.ts';
import { BLUE, PoolHosts, twoHosts } from './pool-hosts.ts';
import type { PoolHost } from './pool-hosts.ts';

function blocksOn(
  cluster: PoolHosts,
  host: PoolHost,
  more: Partial<ServiceBlocksOptions> = {},
): ServiceBlocks {
  return new ServiceBlocks({
    state: cluster.state(host.name),
    pools: { pools: () => [...host.pools], poolOf: (id, family) => host.pools.find(id, family) },
    definitionOf: (id) => cluster.known.find(id),
    ipRangeOf: () => undefined,
    isOlder: () => false,
    ...more,
  });
}

/** Host b owns the service block, 10.42.0.128/26. */
async function bed(test: Test, ofA?: Partial<ServiceBlocksOptions>, ofB?: Partial<ServiceBlocksOptions>) {
  const { cluster, a, b } = await twoHosts(test.testdir());
  const [onA, onB] = [blocksOn(cluster, a, ofA), blocksOn(cluster, b, ofB)];
  const settle = (): void => {
    cluster.run(1_000);
    for (const blocks of [onA, onB, onA]) blocks.update();
  };
  const records = () => [...cluster.state('a').records(0, TABLE.reservedAddresses)];
  return { cluster, a, b, onA, onB, settle, records };
}

const reservedOn = (blocks: ServiceBlocks): string[] =>
  blocks.spacesOf(BLUE.id)![0]!.reserved.map((block) => blockText(block, 4));

const holding = (ips: readonly string[], announced = ips) =>
  new Map([[BLUE.id, { held: new Set(ips), announced }]]);

/** The lowest address of the block that the host may allocate. */
function firstFree({ pool: { pool } }: PoolHost): string {
  let { base } = pool.space.serviceBlock!;
  while (pool.space.next([{ base, bits: 0 }]) === undefined) base++;
  return addressText(base, 4);
}

void t.test('each subnet that is large enough has a block, and its gateway is reserved', async (test) => {
  const cluster = new PoolHosts(test.testdir());
  const { subnet: _, ...bare } = { ...BLUE, id: 'd'.repeat(32), name: 'bare' };
  const small = { ...BLUE, id: 'c'.repeat(32), name: 'small', subnet: '10.43.0.0/28' };
  cluster.networks = [{ ...BLUE, gateway: '10.42.0.129', subnet6: 'fd42::/64' }, small, bare];
  const blocks = blocksOn(cluster, cluster.start('a'));
  const blocksOf = (id: string) =>
    blocks.spacesOf(id)?.map(({ block, family }) => block && blockText(block, family));

  test.strictSame(blocksOf(BLUE.id), ['10.42.0.128/26', 'fd42::bfff:ffff:ffff:f000/116']);
  test.strictSame(reservedOn(blocks), ['10.42.0.129/32']);
  test.strictSame(blocksOf(small.id), [undefined]);
  test.strictSame(blocksOf(bare.id), []);
  test.equal(blocksOf('unknown'), undefined);
});

void t.test(
  'all hosts avoid a fixed address in the block, also while its container is stopped',
  async (test) => {
    const { b, onA, onB, settle, records } = await bed(test);
    for (const address of ['10.42.0.140', '10.42.0.200'])
      await b.handOut.request('blue', { family: 4, address });
    settle();
    test.strictSame([onA, onB].map(reservedOn), [['10.42.0.140/32'], ['10.42.0.140/32']]);

    b.handOut.release(BLUE.id, '10.42.0.140');
    b.handOut.keep(BLUE.id, 4, [{ name: 'db', ip: '10.42.0.140' }]);
    settle();
    test.strictSame(reservedOn(onA), ['10.42.0.140/32']);

    b.handOut.keep(BLUE.id, 4, []);
    settle();
    test.strictSame([reservedOn(onA), records()], [[], []], 'until the container is removed');
  },
);

void t.test("all hosts avoid a configured range and a range of Docker's own allocator", async (test) => {
  const { b, onA, onB, settle } = await bed(test, { ipRangeOf: () => '10.42.0.176/28' });
  stateOf(b.pool.pool.view).change({ docker: [parseBlock('10.42.0.128/29')!.block] });
  settle();
  for (const blocks of [onA, onB]) test.strictSame(reservedOn(blocks), ['10.42.0.128/29', '10.42.0.176/28']);
});

void t.test(
  'the ranges of a host of 0.8.0 are reserved, and the services learn of its upgrade',
  async (test) => {
    let older = ['a', 'b'];
    const { onA, settle } = await bed(test, { isOlder: (host) => older.includes(host) });
    let changes = 0;
    onA.changed.watch(() => changes++);
    onA.setVirtual(holding([]));
    settle();
    test.strictSame([reservedOn(onA), onA.spacesOf(BLUE.id)![0]!.olderHosts], [['10.42.0.128/26'], ['b']]);
    test.equal(changes, 0);

    older = [];
    settle();
    test.strictSame([reservedOn(onA), changes], [[], 1]);
  },
);

void t.test('a pool skips the virtual IPs of its own host, and those that others announce', async (test) => {
  const { b, onA, onB, settle, records } = await bed(test);
  onB.setVirtual(holding(['10.42.0.128', 'fd42::1'], []));
  test.strictSame([firstFree(b), records()], ['10.42.0.129', []]);
  test.strictSame(
    ['10.42.0.128', '10.42.0.129'].map((ip) => onB.isVirtual(BLUE.id, ip)),
    [true, false],
  );

  onA.setVirtual(holding(['10.42.0.129', '10.42.0.130']));
  settle();
  test.equal(firstFree(b), '10.42.0.131');
  test.strictSame(reservedOn(onB), [], 'the services of that host may take them too');

  for (const blocks of [onA, onB]) blocks.setVirtual(new Map());
  settle();
  test.strictSame([firstFree(b), records()], ['10.42.0.128', []]);
});

void t.test('malformed records, and those of a worker without the network, count as none', async (test) => {
  const { cluster, b, onB } = await bed(test);
  const { pool: key } = b.pool.pool.options;
  const write = (owner: string, text: string, bitmap: Uint8Array): void => {
    cluster.state(owner).put(0, 0, TABLE.reservedAddresses, key, encodeText(text));
    cluster.state(owner).put(0, 0, TABLE.reservedAddresses, Uint8Array.of(...key, 1), bitmap);
  };

  write('x', ' é 10.42.0.129/24 10.42.0.0/33 ::/0 10.43.0.0/16 10.42.0.150/32', new Uint8Array(9).fill(0xff));
  onB.update();
  test.strictSame([reservedOn(onB), firstFree(b)], [['10.42.0.150/32'], '10.42.0.128']);

  write('x', '0.0.0.0/0', Uint8Array.of(1, 0, 0, 0, 0, 0, 0, 0));
  onB.update();
  test.strictSame([reservedOn(onB), firstFree(b)], [['10.42.0.128/26'], '10.42.0.129']);

  const rights = Object.assign(Object.create(null), { mayUseNetwork: (host: string) => host !== 'x' });
  const strict = blocksOn(cluster, b, { state: { ...cluster.state('b'), rights } });
  strict.update();
  test.strictSame([reservedOn(strict), firstFree(b)], [[], '10.42.0.128']);
});

void t.test(
  'a host with more fixed addresses than a record lists announces its range first',
  async (test) => {
    const { b, onA, onB, settle } = await bed(test, {}, { ipRangeOf: () => '10.42.0.188/30' });
    const fixed = Array.from({ length: 25 }, (_, i) => ({ name: `c${i}`, ip: `10.42.0.${128 + 2 * i}` }));
    b.handOut.keep(BLUE.id, 4, fixed);
    settle();
    test.strictSame([reservedOn(onA).length, reservedOn(onA).at(-1)], [20, '10.42.0.188/30']);
    test.equal(reservedOn(onB).length, 26);
  },
);
