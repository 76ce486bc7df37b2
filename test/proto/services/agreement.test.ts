/** Hosts agree on virtual IPs without a coordinator, and keep those that their clients have resolved. */
import t from 'tap';
import { ByteWriter } from '../../../proto/bytes.ts';
import { anyHolds, parseAddress, parseBlock, sizeOf } from '../../../proto/ipam/block.ts';
import { addressText } from '../../../proto/prefix.ts';
import { SeededRng, below } from '../../../proto/rng.ts';
import { HOLD_MS } from '../../../proto/services/stable-addresses.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { testSeed } from '../../seed.ts';
import { IS_SOAK } from '../../soak.ts';
import { ClaimingHosts } from './claiming-hosts.ts';
import type { ClaimingHost, Records } from './claiming-hosts.ts';

t.setTimeout(600_000);

/** The service blocks of a /24 and of a /27. */
const [BLOCK, TINY_BLOCK] = ['10.0.0.128/26', '10.0.0.16/29'];
const HOLDS_MAX = 4;

function resolveAll(host: ClaimingHost): void {
  for (const name of host.names.services.keys()) host.resolve(name);
}

/** Writes a claim that the host's own code has not made. */
function forge(host: ClaimingHost, index: number, name: string, position: number): void {
  const key = new ByteWriter().u8(4).u64(BigInt(index)).finish();
  host.write(TABLE.serviceAddress, key, new ByteWriter().varint(position).text(name).finish());
}

/** Throws if a promise that has no deadline is broken on the host. */
function check(host: ClaimingHost, network: ClaimingHosts): void {
  const must = (holds: boolean, fault: string): void => {
    if (!holds) throw new Error(`on ${host.name}, ${fault}`);
  };
  const { held, services } = host.names;
  const ips = [...held.values()].flatMap(({ addresses }) => addresses);

  must(new Set(ips).size === ips.length, 'two names have one address');
  for (const ip of ips) {
    must(!host.isTaken(ip), `${ip} is a container's address`);
    must(anyHolds([network.block], parseAddress(ip, 4)!), `${ip} is outside the block`);
  }
  for (const { name, addresses } of held.values())
    must(addresses.length <= HOLDS_MAX, `${name} has ${addresses.length} addresses`);
  for (const ip of services.values().flatMap(({ addresses }) => addresses))
    must(!anyHolds(host.reserved, parseAddress(ip, 4)!), `${ip} is reserved`);
  for (const [ip, name] of host.resolved) must(host.nameAt(ip) === name, `${ip} no longer leads to ${name}`);
}

for (const areResolved of [false, true])
  for (const count of [2, 3])
    void t.test(
      `${count} hosts agree after each has given one address to another name, which ${areResolved ? 'clients resolve at each move' : 'no client resolves'}`,
      async (test) => {
        const network = new ClaimingHosts(BLOCK, ['a', 'b', 'c'].slice(0, count));
        const names = network.collidingNames(count);
        const afterUpdate = (host: ClaimingHost): void => {
          check(host, network);
          if (areResolved) resolveAll(host);
        };
        for (const [index, host] of network.hosts.entries()) {
          host.serve(names[index]!);
          afterUpdate(host);
        }

        test.ok(network.settle(afterUpdate) <= 2 + count, 'within a few rounds');
        for (const name of names) test.equal(network.addressesOf(name).length, 1, name);
      },
    );

void t.test('a late host takes the addresses of the others, and moves no name', async (test) => {
  const network = new ClaimingHosts(BLOCK, ['b', 'c', 'd']);
  const [gone = '', single = '', web = ''] = network.collidingNames(3);
  const d = network.host('d');
  const stopped = [...d.serve(gone), d.serve(single)[0]!];
  d.serve(web);
  network.settle();
  for (const mac of stopped) d.stop(mac);
  network.settle();

  const late = network.add('a');
  late.receive('d', d.records);
  late.update();
  test.equal(late.claimCount, 0, 'it announces nothing before it has the records of all hosts');
  network.settle();
  test.strictSame(network.addressesOf(web), [network.candidate(web, 2)]);
  test.equal(late.nameAt(network.candidate(single, 1)), single, 'a former service with one container');
});

void t.test('a service yields its address to a container, and does not return to it', async (test) => {
  const network = new ClaimingHosts(BLOCK, ['a', 'b', 'c']);
  network.host('a').serve('web');
  network.settle(resolveAll);
  const mac = network.host('c').start('fixed', network.candidate('web', 0));
  network.settle();
  test.strictSame(network.addressesOf('web'), [network.candidate('web', 1)]);
  test.equal(network.host('a').nameAt(network.candidate('web', 0)), undefined);

  network.host('c').stop(mac);
  network.settle();
  test.strictSame(network.addressesOf('web'), [network.candidate('web', 1)]);
});

void t.test(
  'a reservation on one host moves a service on all, and its clients keep the address',
  async (test) => {
    const network = new ClaimingHosts(BLOCK, ['a', 'b', 'c']);
    network.host('a').serve('web');
    network.settle();
    const first = network.host('a').resolve('web')!;
    network.host('c').reserved = [parseBlock(`${first}/32`)!.block];
    network.settle();
    test.strictSame(network.addressesOf('web'), [network.candidate('web', 1)]);
    test.strictSame(
      network.hosts.map((host) => host.nameAt(first)),
      ['web', undefined, undefined],
    );
  },
);

void t.test('only two hosts announce the claims of a quiet network', async (test) => {
  const network = new ClaimingHosts(BLOCK, ['a', 'b', 'c', 'd', 'e']);
  for (const name of network.collidingNames(3)) network.host('e').serve(name);
  network.settle();
  test.strictSame(
    network.hosts.map(({ claimCount }) => claimCount),
    [3, 3, 0, 0, 0],
  );
});

void t.test('the oldest services fill a block, and the next one gets a released address', async (test) => {
  const network = new ClaimingHosts(TINY_BLOCK, ['a', 'b']);
  const macs = Array.from({ length: 10 }, (_, i) => network.host('a').serve(`s${i}`));
  network.settle();
  const lacking = (): string[][] =>
    network.hosts.map((host) => [...host.names.services.keys()].filter((name) => !host.addressOf(name)));
  test.strictSame(lacking(), [
    ['s8', 's9'],
    ['s8', 's9'],
  ]);

  const released = network.addressesOf('s0');
  for (const mac of macs[0]!) network.host('a').stop(mac);
  network.settle();
  network.now += HOLD_MS;
  network.settle();
  test.strictSame(lacking(), [['s9'], ['s9']]);
  test.strictSame(network.addressesOf('s8'), released);
});

void t.test('a malformed claim, or one beyond the block, counts as none', async (test) => {
  const network = new ClaimingHosts(BLOCK, ['a', 'b', 'z']);
  const z = network.host('z');
  const claim = new ByteWriter().varint(9).text('web').finish();
  const malformed = [
    [[], claim],
    [[5], claim],
    [[4, 1], []],
    [[4, 2], claim.subarray(0, -1)],
    [[4, 3], new Uint8Array(20).fill(0xff)],
    [[4, 4], new ByteWriter().varint(9).text('w'.repeat(300)).finish()],
  ] as const;
  for (const [key, value] of malformed)
    z.write(TABLE.serviceAddress, Uint8Array.from(key), Uint8Array.from(value));
  forge(z, 1, 'web', 64);
  forge(z, 2, 'web', 2 ** 32 - 1);
  network.host('a').serve('web');
  network.settle();
  test.strictSame(network.addressesOf('web'), [network.candidate('web', 0)]);

  for (const name of ['a', 'z']) {
    const host = network.host(name);
    host.reserved = [parseBlock(`${host.addressOf('web')}/32`)!.block];
    network.settle();
  }
  test.strictSame(network.addressesOf('web'), [network.candidate('web', 2)], 'true claims still count');
});

void t.test('false claims take no resolved address, and cannot fill the block', async (test) => {
  const network = new ClaimingHosts(BLOCK, ['a', 'b', 'z']);
  network.host('a').serve('web');
  for (let position = 0; position < 64; position++) {
    forge(network.host('z'), 0, 'web', position);
    forge(network.host('z'), 1, 'unknown', position);
    network.settle((host) => {
      check(host, network);
      resolveAll(host);
    });
  }
  test.strictSame([...network.host('a').names.held.keys()], ['web']);
  test.equal(network.host('a').resolved.size, HOLDS_MAX);
});

/** Random steps on hosts whose records arrive late. */
class Run {
  readonly network: ClaimingHosts;
  readonly #rng: SeededRng;
  readonly #names: readonly string[];
  readonly #running: { host: ClaimingHost; mac: number; ip?: string }[] = [];
  /** The versions of a sender's records that a receiver still lacks, oldest first. */
  readonly #inFlight = new Map<string, Records[]>();
  readonly #late = ['a', 'f'];
  #isolated: ClaimingHost | undefined;

  constructor(seed: number, block: string, nameCount: number) {
    this.#rng = new SeededRng(seed);
    this.network = new ClaimingHosts(block, ['b', 'c', 'd', 'e'].slice(0, 2 + below(this.#rng, 3)));
    const others = Array.from({ length: nameCount - 3 }, (_, i) => `n${below(this.#rng, 1_000)}-${i}`);
    this.#names = [...this.network.collidingNames(3), ...others];
  }

  step(): void {
    const host = this.#pick(this.network.hosts);
    const name = this.#pick(this.#names);
    const steps: (readonly [weight: number, run: () => unknown])[] = [
      [20, () => this.#running.push({ host, mac: host.start(name) })],
      [8, () => this.#stopOne()],
      [2, () => this.#startFixed(host, host.addressOf(name) ?? this.#anyAddress())],
      [20, () => host.resolve(name)],
      [50, () => this.#deliverTo(host)],
      [2, () => host.restart()],
      [2, () => (this.#isolated = this.#pick([host, undefined]))],
      [1, () => this.#late.length > 0 && this.network.add(this.#late.pop()!)],
      [1, () => (host.reserved = [parseBlock(`${this.#anyAddress()}/32`)!.block])],
    ];
    this.#pick(steps.flatMap(([weight, run]) => Array.from({ length: weight }, () => run)))();

    host.update();
    check(host, this.network);
    for (const receiver of this.network.hosts) {
      const queue = this.#queueOf(host, receiver);
      if (queue.at(-1) !== host.records) queue.push(host.records);
    }
  }

  #stopOne(): void {
    const [stopped] = this.#running.splice(below(this.#rng, this.#running.length + 1), 1);
    stopped?.host.stop(stopped.mac);
  }

  #startFixed(host: ClaimingHost, ip: string): void {
    if (this.#running.every((each) => each.ip !== ip))
      this.#running.push({ host, ip, mac: host.start(`fixed${this.network.containers}`, ip) });
  }

  #deliverTo(receiver: ClaimingHost): void {
    const sender = this.#pick(this.network.hosts);
    if (sender === receiver || sender === this.#isolated || receiver === this.#isolated) return;
    const queue = this.#queueOf(sender, receiver);
    const arrived = queue.splice(0, 1 + below(this.#rng, queue.length + 2)).at(-1);
    if (arrived !== undefined) receiver.receive(sender.name, arrived);
  }

  #queueOf(sender: ClaimingHost, receiver: ClaimingHost): Records[] {
    return this.#inFlight.getOrInsert(`${sender.name} ${receiver.name}`, []);
  }

  #anyAddress(): string {
    const { block } = this.network;
    return addressText(block.base + BigInt(below(this.#rng, Number(sizeOf(block)))), 4);
  }

  #pick<T>(choices: readonly T[]): T {
    return choices[below(this.#rng, choices.length)]!;
  }
}

/** Returns the hosts after random steps, once they have come to rest. Throws if a promise is broken. */
function afterRandomSteps(seed: number, block: string, nameCount: number): ClaimingHosts {
  const run = new Run(seed, block, nameCount);
  const { network } = run;
  try {
    for (let i = 0; i < 200; i++) run.step();
    network.settle((host) => {
      check(host, network);
      if (seed % 2 === 1) resolveAll(host);
    });
  } catch (cause) {
    throw new Error(`seed ${seed}: ${(cause as Error).message}`, { cause });
  }
  return network;
}

const SEEDS = Array.from({ length: IS_SOAK ? 1_000 : 30 }, (_, index) => testSeed() + index);

for (const nameCount of [6, 20])
  void t.test(
    `after delays, partitions and restarts, all hosts agree on ${nameCount} names`,
    async (test) => {
      const faults = SEEDS.flatMap((seed) => {
        const network = afterRandomSteps(seed, BLOCK, nameCount);
        const mayMove = (name: string): boolean =>
          network.hosts.every(({ names }) => (names.held.get(name)?.addresses.length ?? 0) < HOLDS_MAX);
        const isAgreed = (name: string): boolean =>
          network.addressesOf(name).length === 1 && network.addressesOf(name)[0] !== undefined;
        const names = [...network.hosts[0]!.names.services.keys()];
        return names
          .filter((name) => mayMove(name) && !isAgreed(name))
          .map((name) => `${name}, seed ${seed}`);
      });
      test.strictSame(faults, []);
    },
  );

for (const nameCount of [4, 12])
  void t.test(
    `hosts with ${nameCount} names for eight addresses come to rest, and waste none`,
    async (test) => {
      const faults = SEEDS.filter((seed) => {
        const network = afterRandomSteps(seed, TINY_BLOCK, nameCount);
        const claimed = network.hosts.flatMap(({ names }) =>
          names.claims.map(({ name, position }) => network.candidate(name, position)),
        );
        const open = Array.from({ length: 8 }, (_, position) => network.candidate('', position)).filter(
          (ip) => !claimed.includes(ip),
        );
        const isFree = (host: ClaimingHost, ip: string): boolean =>
          !host.isTaken(ip) &&
          host.nameAt(ip) === undefined &&
          !anyHolds(host.reserved, parseAddress(ip, 4)!);
        return network.hosts.some(
          (host) =>
            host.names.services.keys().some((name) => !host.names.held.has(name)) &&
            open.some((ip) => isFree(host, ip)),
        );
      });
      test.strictSame(faults, [], 'a service lacks an address only if none is free');
    },
  );
