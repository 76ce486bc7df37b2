/** The sessions of a host whose previous run still forwards. */
import t from 'tap';
import { tunnelCryptoReady } from '../../../agent/platform/crypto/tunnel-crypto.ts';
import { testSeeds } from '../../seed.ts';
import { TunnelHost, agree, pskOf } from './host.ts';

await tunnelCryptoReady;

/** Two hosts with a session, on a line without loss. */
class Pair {
  now = 0;
  #seed: number;
  readonly #restarted = new Set<number>();
  readonly hosts: [TunnelHost, TunnelHost];

  constructor(seed: number) {
    this.#seed = seed * 10;
    this.hosts = [this.#hostAt(0, false), this.#hostAt(1, false)];
    this.#introduce();
    this.run(2_000);
  }

  /** Replaces a host by its next run, and returns the previous one. */
  restart(index: 0 | 1): TunnelHost {
    const previous = this.hosts[index];
    this.#restarted.add(index);
    this.hosts[index] = this.#hostAt(index, true);
    this.#introduce();
    return previous;
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.now += 5)
      for (const [index, from] of this.hosts.entries()) {
        from.tunnels.handleDeadline(this.now);
        for (const { bytes } of from.poll()) this.hosts[1 - index]!.handle(this.now, bytes, from.addr);
      }
  }

  #hostAt(index: number, isStandby: boolean): TunnelHost {
    const addr = { ip: `10.0.0.${index + 1}`, port: 4789 };
    const host = new TunnelHost({
      name: `h${index}`,
      addr,
      seed: this.#seed++,
      staticByte: index + 1,
      isStandby,
      isStarting: () => this.#restarted.has(1 - index),
    });
    host.tunnels.setPsks(this.now, [pskOf(9)]);
    return host;
  }

  #introduce(): void {
    const [a, b] = this.hosts;
    a.setPeer(this.now, b);
    b.setPeer(this.now, a);
  }
}

void t.test('a peer keeps the session of the previous run until the next one is activated', async (test) => {
  const pair = new Pair(1);
  const previous = pair.restart(0);
  const [next, peer] = pair.hosts;
  test.notOk(next.tunnels.isPrepared);

  pair.run(8_000);
  test.ok(next.tunnels.isPrepared);
  test.ok(agree(previous, peer));
  test.strictSame([next.inUse.size, next.count('out:keepalive'), next.count('out:initiation')], [0, 0, 1]);

  next.tunnels.activate(pair.now);
  pair.run(10);
  test.ok(agree(next, peer));
});

void t.test('of two hosts in standby, either can make both use their prepared session', async (test) => {
  for (const seed of testSeeds([1, 2, 3, 4, 5, 6, 7, 8]))
    for (const first of [0, 1] as const) {
      const pair = new Pair(seed);
      pair.restart(0);
      pair.restart(1);
      pair.run(4_000);
      const isWaiting = pair.hosts.every(({ tunnels, inUse }) => tunnels.isPrepared && inUse.size === 0);

      pair.hosts[first].tunnels.activate(pair.now);
      pair.run(20);
      test.ok(isWaiting && agree(...pair.hosts), `host ${first} is first, with the seed ${seed}`);
    }
});

void t.test('a running peer gets the response to its own initiation at the activation', async (test) => {
  const pair = new Pair(1);
  const previous = pair.restart(0);
  const [next, peer] = pair.hosts;
  pair.run(1_000);
  peer.tunnels.renew(pair.now, 'h0');
  pair.run(5_000);
  test.ok(agree(previous, peer), 'the peer keeps the session of the previous run');
  test.ok(next.tunnels.isPrepared);

  next.tunnels.activate(pair.now);
  pair.run(15);
  test.ok(agree(next, peer));
});

void t.test('a host in standby uses a session that a peer has begun after its crash', async (test) => {
  const pair = new Pair(1);
  pair.restart(0);
  pair.run(1_000);
  pair.restart(1);
  pair.hosts[1].tunnels.activate(pair.now);
  pair.run(100);
  test.ok(agree(...pair.hosts));
});
