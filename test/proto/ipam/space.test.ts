import t from 'tap';
import { blockText, parseAddress, parseBlock } from '../../../proto/ipam/block.ts';
import { Space } from '../../../proto/ipam/space.ts';
import { addressText } from '../../../proto/prefix.ts';
import { SeededRng, below } from '../../../proto/rng.ts';
import { testSeed } from '../../seed.ts';

const subnet = parseBlock('10.9.0.0/24')!.block;
const at = (text: string): bigint => parseAddress(text, 4)!;
const block = (text: string) => parseBlock(text)!.block;

void t.test('network, broadcast and reserved addresses are never allocated', (test) => {
  const space = new Space({ subnet, family: 4, reserved: [at('10.9.0.1')] });
  const given = new Set<bigint>();
  for (let next = space.next([subnet]); next !== undefined; next = space.next([subnet])) {
    space.use(next);
    given.add(next);
  }
  test.equal(given.size, 253);
  for (const text of ['10.9.0.0', '10.9.0.1', '10.9.0.255']) test.notOk(given.has(at(text)), text);
  test.equal(space.count([subnet]), 0n);
  test.strictSame(space.toGive([subnet]), undefined);
  test.end();
});

void t.test('released addresses and those seen on other hosts are skipped', (test) => {
  const space = new Space({ subnet, family: 4, reserved: [] });
  space.setSeen(new Map([[at('10.9.0.3'), 'b']]));
  const take = (): bigint => {
    const next = space.next([subnet])!;
    space.use(next);
    return next;
  };
  test.equal(take(), at('10.9.0.1'));
  test.equal(take(), at('10.9.0.2'));
  test.equal(space.release(at('10.9.0.1')), true);
  test.equal(space.release(at('10.9.0.1')), false, 'twice');
  test.equal(take(), at('10.9.0.4'));
  test.end();
});

void t.test(
  'a returning container gets its former address, and other containers get that address last',
  (test) => {
    const space = new Space({ subnet: block('10.9.0.0/29'), family: 4, reserved: [] });
    const take = (...askers: string[]): string | undefined => {
      const next = space.next([block('10.9.0.0/29')], askers);
      if (next !== undefined) space.use(next, { name: askers[0] ?? '', isFixed: false });
      return next === undefined ? undefined : addressText(next, 4);
    };
    for (const name of ['a', 'b', 'c']) take(name);
    space.use(at('10.9.0.4'), { name: 'fixed', isFixed: true });
    for (const last of [2, 1, 4]) space.release(at(`10.9.0.${last}`));
    test.equal(take('new'), '10.9.0.5');
    test.equal(take('a'), '10.9.0.1');
    test.equal(take('a', 'b'), '10.9.0.2', 'one of the two');
    space.release(at('10.9.0.2'));
    space.release(at('10.9.0.1'));
    test.equal(take('d'), '10.9.0.6', 'the last that nobody had');
    test.equal(take('e'), '10.9.0.2', 'what was released first');
    test.equal(take('f'), '10.9.0.1');
    test.equal(take('g'), undefined, 'the fixed one is kept');
    test.equal(space.count([subnet]), 256n - 7n - 1n);
    test.strictSame(space.toGive([block('10.9.0.4/30')]), undefined, 'nor given to another host');
    test.strictSame(
      space.toGiveAt([block('10.9.0.4/32')], at('10.9.0.4'), 'b').length,
      1,
      'unless its container starts there',
    );
    test.equal(space.keep(new Map()), true, 'its container is no more');
    test.equal(take('g'), '10.9.0.4');
    test.end();
  },
);

void t.test(
  'a former address is reused while this host still announces it, but not while another host does',
  (test) => {
    const space = new Space({ subnet, family: 4, reserved: [], self: 'a' });
    for (const [i, name] of ['web', 'db'].entries()) {
      space.use(subnet.base + BigInt(i + 1), { name, isFixed: false });
      space.release(subnet.base + BigInt(i + 1));
    }
    space.setSeen(
      new Map([
        [at('10.9.0.1'), 'a'],
        [at('10.9.0.2'), 'b'],
      ]),
    );
    test.equal(space.next([subnet], ['web']), at('10.9.0.1'));
    test.equal(space.next([subnet], ['db']), at('10.9.0.3'));
    test.end();
  },
);

void t.test('the neighbours of a static address come after released addresses, but are not lost', (test) => {
  const space = new Space({ subnet, family: 4, reserved: [] });
  const blocks = [block('10.9.0.8/31'), block('10.9.0.64/31')];
  const take = (): string | undefined => {
    const next = space.next(blocks);
    if (next !== undefined) space.use(next);
    return next === undefined ? undefined : addressText(next, 4);
  };
  space.noteStatic(at('10.9.0.10'));
  test.strictSame([take(), take()], ['10.9.0.64', '10.9.0.65']);
  space.release(at('10.9.0.64'));
  test.strictSame([take(), take(), take(), take()], ['10.9.0.64', '10.9.0.8', '10.9.0.9', undefined]);
  test.end();
});

void t.test('addresses that end in .0 or .255 are the last of their part of the subnet', (test) => {
  const wide = block('10.9.0.0/23');
  const space = new Space({ subnet: wide, family: 4, reserved: [] });
  const given: string[] = [];
  for (let next = space.next([wide]); next !== undefined; next = space.next([wide])) {
    space.use(next);
    given.push(addressText(next, 4));
  }
  test.equal(given.length, 510);
  test.strictSame(given.slice(-129, -127), ['10.9.0.255', '10.9.1.1']);
  test.equal(given.at(-1), '10.9.1.0', 'which is in the service block');
  test.end();
});

void t.test(
  'under random starts and stops, no address is allocated twice and containers get their former ones',
  (test) => {
    const seed = testSeed(11);
    const rng = new SeededRng(seed);
    const small = block('10.9.0.0/28');
    const space = new Space({ subnet: small, family: 4, reserved: [at('10.9.0.1')] });
    const last = new Map<string, bigint>();
    const runs = new Map<string, bigint>();
    for (let step = 0; step < 5_000; step++) {
      const name = `c${below(rng, 20)}`;
      const has = runs.get(name);
      if (has !== undefined) {
        space.release(has);
        runs.delete(name);
        continue;
      }
      const isOfBefore = (address: bigint): boolean => space.holders.past.has(address);
      const free = space.count([small]);
      const fresh = Array.from({ length: 14 }, (_, i) => small.base + BigInt(i + 1)).filter(
        (address) => !space.isUsed(address) && !space.isSpecial(address) && !isOfBefore(address),
      );
      const before = last.get(name);
      const isStillIts = before !== undefined && space.holders.past.get(before)?.name === name;
      const next = space.next([small], [name]);
      const where = `seed ${seed}, step ${step}`;
      if ((next === undefined) !== (free === 0n)) test.fail(`${where}: ${free} are free`);
      if (next === undefined) continue;
      if (space.isUsed(next) || space.isSpecial(next)) test.fail(`${where}: given twice`);
      if (isStillIts && next !== before) test.fail(`${where}: ${name} has another one`);
      if (!isStillIts && fresh.length > 0 && isOfBefore(next)) test.fail(`${where}: another's of before`);
      space.use(next, { name, isFixed: false });
      runs.set(name, next);
      last.set(name, next);
    }
    test.ok(runs.size > 0, `seed ${seed}`);
    test.end();
  },
);

void t.test('a donor gives half of its contiguous free addresses, or else its largest free block', (test) => {
  const space = new Space({ subnet, family: 4, reserved: [] });
  const text = (blocks = [subnet]): string | undefined => {
    const found = space.toGive(blocks);
    return found && blockText(found, 4);
  };
  test.equal(text([block('10.9.0.64/26')]), '10.9.0.96/27');
  test.equal(text(), '10.9.0.128/25', 'half of a subnet that is new');
  for (let i = 200; i < 210; i++) space.use(at(`10.9.0.${i}`));
  test.equal(text(), '10.9.0.0/25');
  test.equal(text([block('10.9.0.200/29')]), undefined, 'nothing free');
  test.equal(text([block('10.9.0.254/31')]), '10.9.0.254/32', 'the half that is not the broadcast address');
  test.equal(text([block('10.9.0.255/32')]), undefined, 'nothing that a container could use');
  test.equal(text([block('10.9.0.2/32')]), '10.9.0.2/32', 'the last one too');
  test.end();
});

void t.test('the network and gateway addresses do not hide smaller free blocks', async (test) => {
  const space = new Space({ subnet, family: 4, reserved: [at('10.9.0.1')] });
  for (let i = 2; i < 255; i += 2) space.use(at(`10.9.0.${i}`));
  test.equal(blockText(space.toGive([subnet], 1)!, 4), '10.9.0.253/32');
});

void t.test(
  'a requested address is transferred with at least an eighth of its block, if that is free',
  (test) => {
    const space = new Space({ subnet, family: 4, reserved: [] });
    const texts = (address: string, blocks = [subnet], to = 'a'): string[] =>
      space.toGiveAt(blocks, at(address), to).map((each) => blockText(each, 4));
    test.strictSame(texts('10.9.0.9'), ['10.9.0.0/27', '10.9.0.0/26', '10.9.0.0/25']);
    test.strictSame(texts('10.9.0.9', [block('10.9.0.8/29')]), ['10.9.0.9/32', '10.9.0.8/31', '10.9.0.8/30']);
    for (let i = 200; i < 210; i++) space.use(at(`10.9.0.${i}`));
    test.strictSame(texts('10.9.0.199'), ['10.9.0.192/29'], 'nothing that is in use');
    test.strictSame(texts('10.9.0.205'), []);
    test.strictSame(texts('10.9.0.255'), []);
    test.strictSame(texts('10.9.0.9', [block('10.9.0.128/25')]), [], 'not ours');
    test.strictSame(texts('10.9.0.211', [block('10.9.0.211/32')]), ['10.9.0.211/32'], 'the last one too');
    const seen = { '10.9.0.80': 'b', '10.9.0.90': undefined };
    space.setSeen(new Map(Object.entries(seen).map(([address, host]) => [at(address), host])));
    test.strictSame(texts('10.9.0.80'), [], 'nor what another host seems to use');
    test.strictSame(texts('10.9.0.80', [subnet], 'b'), ['10.9.0.80/29'], 'but to that host itself');
    test.strictSame(texts('10.9.0.90', [subnet], 'b'), [], 'unless others do, too');
    test.end();
  },
);

void t.test('an IPv6 /64 costs no more than the addresses in use', (test) => {
  const wide = parseBlock('fd00:42::/64')!.block;
  const space = new Space({ subnet: wide, family: 6, reserved: [wide.base + 1n] });
  for (let i = 0; i < 1000; i++) space.use(space.next([wide])!);
  test.equal(space.count([wide]), (1n << 64n) - 1002n);
  test.equal(blockText(space.toGive([wide])!, 6), 'fd00:42:0:0:8000::/65');
  test.end();
});
