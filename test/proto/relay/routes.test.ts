/** Routes: after a cut, two hosts reach each other through a third within half a second, also with loss. */
import t from 'tap';
import { networkBits, relayIdOf } from '../../../proto/relay/id.ts';
import { readRouteProbe, wrapForRelay, writeRouteProbe } from '../../../proto/relay/messages.ts';
import { plaintextProbe } from '../../../proto/pmtu/messages.ts';
import { testSeeds } from '../../seed.ts';
import { Mesh } from './mesh.ts';

/** From a cut to traffic through a relay at most. */
const FOUND_MS = 600;

/** When `holds` is true first, from now on; Infinity: not within `withinMs`. */
function when(mesh: Mesh, withinMs: number, holds: () => boolean): number {
  const start = mesh.now;
  let at = Infinity;
  mesh.run(start + withinMs, () => {
    if (at === Infinity && holds()) at = mesh.now - start;
  });
  return at;
}

void t.test('a relay replaces a broken path until that works again', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  mesh.talk('h1', 'h2');
  mesh.run(3_000);
  sub.equal(mesh.at('h1').relayOf('h2'), undefined);
  mesh.cut('h1', 'h2');
  const found = when(mesh, 2_000, () => mesh.reaches('h1', 'h2') && mesh.reaches('h2', 'h1'));
  sub.ok(found < FOUND_MS, `both ways after ${found} ms, though only one of them talks`);
  sub.equal(mesh.at('h1').relayOf('h2'), 'h3');
  sub.equal(mesh.at('h2').relayOf('h1'), 'h3');
  sub.equal(mesh.at('h1').relayOf('h3'), undefined);
  mesh.heal('h1', 'h2');
  const back = when(mesh, 10_000, () => mesh.at('h1').relayOf('h2') === undefined);
  sub.ok(back > 700 && back < 1_500, `back after ${back} ms`);
  sub.equal(mesh.at('h2').relayOf('h1'), undefined);
});

void t.test('a single message costs one probe, and still finds a relay', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  const send = (thenMs: number): void => {
    mesh.at('h1').noteTraffic(mesh.now, 'h2');
    mesh.run(mesh.now + thenMs);
  };
  send(15_000);
  send(15_000);
  sub.equal(mesh.sent, 4, 'two requests and their answers');
  mesh.cut('h1', 'h2');
  send(FOUND_MS);
  sub.equal(mesh.at('h1').relayOf('h2'), 'h3');
});

void t.test('a path with one message a second is also probed between the messages', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  for (const ms of [1_000, 100]) {
    mesh.at('h1').noteTraffic(mesh.now, 'h2');
    mesh.run(mesh.now + ms);
  }
  mesh.cut('h1', 'h2');
  sub.ok(when(mesh, 900, () => mesh.reaches('h1', 'h2')) < 900, 'before the next message');
});

void t.test('sparse messages get fewer probes, until the traffic grows', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  for (let second = 1; second <= 60; second++) {
    mesh.at('h1').noteTraffic(mesh.now, 'h2');
    mesh.run(second * 1_000);
  }
  sub.ok(mesh.sent <= 180, `${mesh.sent} requests and answers in a minute`);

  mesh.talk('h1', 'h2');
  mesh.run(mesh.now + 1_000);
  const before = mesh.sent;
  mesh.run(mesh.now + 10_000);
  sub.ok(mesh.sent - before >= 78, 'then four requests a second are answered');
});

void t.test('a path that works in only one direction counts as broken', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  mesh.talk('h1', 'h2');
  mesh.run(1_000);
  mesh.cut('h2', 'h1', true);
  sub.ok(when(mesh, 2_000, () => mesh.reaches('h2', 'h1')) < FOUND_MS);
});

void t.test('another relay is chosen when the current one dies or stops relaying', async (sub) => {
  const mesh = new Mesh({ hosts: 4 });
  mesh.talk('h1', 'h2');
  mesh.cut('h1', 'h2');
  mesh.run(5_000);
  const first = mesh.at('h1').relayOf('h2')!;
  mesh.kill(first);
  sub.ok(when(mesh, 2_000, () => mesh.reaches('h1', 'h2') && mesh.reaches('h2', 'h1')) < FOUND_MS);
  mesh.revive(first);
  const second = mesh.at('h1').relayOf('h2')!;
  sub.not(second, first);
  for (const name of ['h1', 'h2']) mesh.announce(name, second, false);
  mesh.run(mesh.now + 500);
  sub.equal(mesh.at('h1').relayOf('h2'), first);
  for (const name of ['h1', 'h2']) mesh.announce(name, first, false);
  mesh.run(mesh.now + 5_000);
  sub.equal(mesh.at('h1').relayOf('h2'), undefined, 'nobody relays');
});

void t.test('a flapping path causes only a few changes of route', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  mesh.talk('h1', 'h2');
  let changes = 0;
  let before: string | undefined;
  for (let flap = 0; flap < 30; flap++) {
    for (const act of ['cut', 'heal'] as const) {
      mesh[act]('h1', 'h2');
      mesh.run(mesh.now + 2_000, () => {
        const relay = mesh.at('h1').relayOf('h2');
        if (relay !== before) changes += 1;
        before = relay;
      });
    }
  }
  sub.ok(changes > 1 && changes <= 6, `${changes} changes in 30 flaps`);
});

void t.test('probes for a dead host are limited, and none are sent without traffic', async (sub) => {
  const mesh = new Mesh({ hosts: 20 });
  mesh.run(10_000);
  sub.equal(mesh.sent, 0);
  for (const name of mesh.names) if (name !== 'h1') mesh.talk(name, 'h1');
  mesh.run(mesh.now + 2_000);
  mesh.kill('h1');
  mesh.sent = 0;
  mesh.run(mesh.now + 10_000);
  const each = mesh.sent / 19 / 10;
  sub.ok(each < 25, `${each.toFixed(1)} messages a second and host`);
  mesh.forget('h1');
  mesh.run(mesh.now + 100);
  mesh.sent = 0;
  mesh.run(mesh.now + 10_000);
  sub.equal(mesh.sent, 0);
});

for (const loss of [0, 0.05]) {
  void t.test(
    `eight hosts find every possible route through random partitions at ${loss * 100} % loss`,
    async (sub) => {
      for (const seed of testSeeds(Array.from({ length: 12 }, (_, i) => i + 1))) {
        const mesh = new Mesh({ hosts: 8, seed, loss });
        const { rng, names } = mesh;
        const pick = (): string => names[rng.u32() % names.length]!;
        const pairs = Array.from({ length: 6 }, () => [pick(), pick()] as const).filter(([a, b]) => a !== b);
        for (const [a, b] of pairs) mesh.talk(a, b);
        mesh.run(1_000);
        for (let step = 0; step < 12; step++) {
          const [a, b] = [pick(), pick()];
          if (a !== b && rng.float() < 0.7) mesh.cut(a, b);
          else for (const other of names) if (other !== a) mesh.heal(a, other);
          mesh.run(mesh.now + 1_500);
          const broken = pairs.filter(([x, y]) => mesh.canReach(x, y) && !mesh.reaches(x, y));
          if (broken.length > 0) sub.fail(`seed ${seed}, step ${step}: ${broken.join(' ')}`);
        }
      }
      sub.pass('who can be reached is reached');
    },
  );
}

void t.test('relay messages round-trip, and relay ids are unique within an IPv4 /8', async (sub) => {
  const probe = { kind: 'request', token: 0x1f_ffff_ffff_fff0 } as const;
  const bytes = writeRouteProbe(probe);
  sub.same(readRouteProbe(bytes), probe);
  for (const bad of [bytes.subarray(1), bytes.subarray(0, 15), new Uint8Array(16), Uint8Array.of(0x20, 3)])
    sub.equal(readRouteProbe(bad), undefined);
  sub.same([...wrapForRelay(0x030201, Uint8Array.of(1, 9))], [0x40, 1, 2, 3, 1, 9]);
  sub.equal(wrapForRelay(1, plaintextProbe(1_472, 5)).length, 1_472, 'a path probe keeps its length');
  const ids = new Set(Array.from({ length: 4_096 }, (_, i) => relayIdOf(`10.${i >> 8}.${i & 255}.7`)));
  sub.equal(ids.size, 4_096, 'none twice in one IPv4 /8');
  sub.not(relayIdOf('fd00::1'), relayIdOf('fd01::1'));
  sub.equal(relayIdOf('host'), undefined);
  sub.equal(networkBits([4096]) & networkBits([7, 4096]), networkBits([4096]));
  sub.equal(networkBits([]), 0);
});

void t.test('a broken path with traffic is reported even if there is no relay', async (sub) => {
  const mesh = new Mesh({ hosts: 2 });
  const isSearching = (): boolean => mesh.at('h1').isSearching('h2');
  mesh.talk('h1', 'h2');
  sub.equal(when(mesh, 4_000, isSearching), Infinity);
  mesh.cut('h1', 'h2');
  sub.ok(when(mesh, 2_000, isSearching) < FOUND_MS);
});

void t.test('two hosts behind routers look for a relay without waiting for a direct path', async (sub) => {
  const foundMs = (isRelayOnly: boolean): number => {
    const mesh = new Mesh({ hosts: 3 });
    mesh.at('h1').setPeer(0, 'h2', true, isRelayOnly);
    mesh.cut('h1', 'h2');
    mesh.talk('h1', 'h2');
    return when(mesh, 4_000, () => mesh.reaches('h1', 'h2'));
  };
  sub.ok(foundMs(true) < FOUND_MS);
  sub.ok(foundMs(false) > 3_000, 'another new peer gets time to answer');
});

void t.test('two hosts behind routers find their relay within 3 s after its long outage', async (sub) => {
  const mesh = new Mesh({ hosts: 3 });
  mesh.at('h1').setPeer(0, 'h2', true, true);
  mesh.cut('h1', 'h2');
  mesh.kill('h3');
  mesh.talk('h1', 'h2');
  mesh.run(40_000);
  mesh.revive('h3');
  sub.ok(when(mesh, 3_000, () => mesh.reaches('h1', 'h2')) < 3_000);
});
