/** The allocator uses the service block last, and gives a virtual IP only to a container that asks for it. */
import t from 'tap';
import { blockText, holds, intersect, parseAddress, parseBlock } from '../../../proto/ipam/block.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { decodeBitmap, encodeBitmap, serviceBlockOf } from '../../../proto/ipam/service-block.ts';
import { Space } from '../../../proto/ipam/space.ts';
import type { RangeHost } from '../../sim/range-cluster.ts';
import { cluster, settle, takeInTime } from './pool-cluster.ts';

const subnet = parseBlock('10.9.0.0/24')!.block;
const BLOCK = parseBlock('10.9.0.128/26')!.block;
const at = (last: number): bigint => parseAddress(`10.9.0.${last}`, 4)!;
const VIRTUAL = [128, 150, 191].map(at);

function fill(space: Space): bigint[] {
  const given: bigint[] = [];
  for (let next = space.next([subnet]); next !== undefined; next = space.next([subnet])) {
    space.use(next);
    given.push(next);
  }
  return given;
}

const partOfBlock = ({ pool }: RangeHost): Block[] => intersect(pool!.view.allocation.own, [BLOCK]);

void t.test('the block is the third quarter of a subnet, or the end of that quarter', async (test) => {
  const blocks = {
    '10.9.0.0/28': undefined,
    '10.9.0.32/27': '10.9.0.48/29',
    '10.9.0.0/24': '10.9.0.128/26',
    '10.9.0.0/18': '10.9.32.0/20',
    '10.9.0.0/16': '10.9.176.0/20',
    'fd09::/124': undefined,
    'fd09::/120': 'fd09::80/122',
    'fd09::/64': 'fd09::bfff:ffff:ffff:f000/116',
  };
  for (const [cidr, expected] of Object.entries(blocks)) {
    const { block: part, family } = parseBlock(cidr)!;
    const block = serviceBlockOf(part);
    test.equal(block && blockText(block, family), expected, cidr);
  }

  const { serviceBlock } = new Space({ subnet, shared: BLOCK, family: 4, reserved: [] });
  test.equal(blockText(serviceBlock!, 4), '10.9.0.160/28', 'of the shared part, if there is one');
});

void t.test('a bitmap has the addresses of the block, and no others', async (test) => {
  const bitmap = encodeBitmap(BLOCK, [at(127), ...VIRTUAL, at(192)]);
  test.strictSame(decodeBitmap(BLOCK, bitmap), VIRTUAL);
  test.strictSame(decodeBitmap(BLOCK, bitmap.subarray(1)), []);
  test.equal(encodeBitmap(serviceBlockOf(parseBlock('fd09::/64')!.block)!, []).length, 512);
});

void t.test('the block comes after all other addresses, also after released ones', async (test) => {
  const space = new Space({ subnet, family: 4, reserved: [at(1)] });
  space.noteStatic(at(10));
  test.strictSame(
    fill(space).map((address) => holds(BLOCK, address)),
    Array.from({ length: 253 }, (_, index) => index >= 253 - 64),
  );

  for (const last of [130, 20]) space.release(at(last));
  test.strictSame(fill(space), [at(20), at(130)]);
});

void t.test('no container gets a virtual IP by chance, even if it has had that address', async (test) => {
  const space = new Space({ subnet, family: 4, reserved: [at(1)] });
  space.use(at(150), { name: 'web', isFixed: false });
  space.release(at(150));
  test.equal(space.next([subnet], ['web']), at(150));

  space.setVirtual(new Set(VIRTUAL));
  test.not(space.next([subnet], ['web']), at(150));
  test.strictSame([space.lostToService(['web']), space.lostToService(['db'])], [at(150), undefined]);
  test.equal(fill(space).length, 250);
  test.notOk(VIRTUAL.some((address) => space.isUsed(address)));
  test.strictSame([space.hasFree([subnet]), space.toGive([subnet])], [false, undefined]);

  space.setVirtual(new Set());
  test.strictSame(new Set(fill(space)), new Set(VIRTUAL), 'until the services end');
});

void t.test('a donor gives the block last, and a host can still fill the subnet', async (test) => {
  const made = cluster(3, { subnet });
  const [owner, asker] = made.hosts as [RangeHost, RangeHost];
  const { space } = asker.pool!;
  while (space.used.size < 150) {
    if (!takeInTime(made, asker)) return test.fail(`no address after ${space.used.size}`);
    settle(made, 200);
  }
  test.strictSame(partOfBlock(owner), [BLOCK]);

  for (const { pool } of made.hosts) pool!.space.setVirtual(new Set(VIRTUAL));
  while (takeInTime(made, asker)) settle(made, 200);
  const special = [0, 1, 255].map(at).filter((address) => space.isSpecial(address));
  test.equal(space.used.size, 256 - special.length - VIRTUAL.length);

  test.ok(takeInTime(made, asker, 15_000, VIRTUAL[1]), 'a container gets a virtual IP that it asks for');
});

void t.test("a range for Docker's own allocator is in the block only if no other is free", async (test) => {
  const rangeAfter = (used: readonly number[], virtual: readonly number[] = []): string => {
    const pool = cluster(1, { subnet }).hosts[0]!.pool!;
    for (const last of used) pool.noteInUse(at(last));
    pool.space.setVirtual(new Set(virtual.map(at)));
    return blockText(pool.dockerBlock(10_000, 6, 5)!, 4);
  };
  test.equal(rangeAfter([200]), '10.9.0.64/26');
  test.equal(rangeAfter([10, 70, 200]), '10.9.0.224/27', 'even if it is smaller');
  test.equal(rangeAfter([10, 40, 70, 100, 200, 230], [170]), '10.9.0.128/27', 'and has no virtual IP');
});
