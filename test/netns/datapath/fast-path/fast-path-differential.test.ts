/**
 * The cache programs against the real core: seeded random and damaged frames, with table changes and pauses
 * in between. Whatever a program forwards, the core must forward to the same place with the same bytes. The
 * programs run through BPF_PROG_TEST_RUN, so no frame leaves the test.
 */
import { isDeepStrictEqual } from 'node:util';
import t from 'tap';
import {
  ACTION_EDITS,
  CACHE_ENTRIES,
  CACHE_ENTRY_BASE,
  CACHE_ENTRY_SIZE,
  CACHE_HEADER,
  HEADER_LEASE,
} from '../../../../agent/datapath/dataplane/shared/core-abi.ts';
import { testbedProblem } from '../../../../agent/clients/demo/testbed.ts';
import { setTunnel } from '../../../../agent/datapath/fast-path/programs/maps.ts';
import { SYN, summed } from '../../../model/balanced.ts';
import { concat, read16, u16, write16 } from '../../../model/bytes.ts';
import { Dice } from '../../../model/dice.ts';
import { Comparison } from '../../../model/fast-path/comparison.ts';
import type { ComparisonOptions } from '../../../model/fast-path/comparison.ts';
import { SizeSweep } from '../../../model/fast-path/size-sweep.ts';
import {
  BACKENDS,
  CONTAINERS,
  MAIN,
  OUTSIDE,
  REMOTE_STATIONS,
  Topology,
  VERSIONS,
  putServices,
  takeoversOf,
} from '../../../model/fast-path/topology.ts';
import type { Place } from '../../../model/fast-path/topology.ts';
import { EGRESS_ROUTE_NAMES, ROUTE_NAMES, newConnection, replyTo } from '../../../model/fast-path/traffic.ts';
import { ACK, GSO, readVnet, tcp, udp, vnet } from '../../../model/frame.ts';
import { HOST, ROUTER } from '../../../model/router.ts';
import { testSeed } from '../../../seed.ts';
import { IS_SOAK } from '../../../soak.ts';

const skip = testbedProblem()?.message ?? false;
const SEED = testSeed();
const FRAMES_PER_RUN = IS_SOAK ? 250_000 : 25_000;
const RUNS: readonly Omit<ComparisonOptions, 'seed'>[] = [
  { underlay: 4, tunnelKeySize: 44, cores: 1 },
  { underlay: 6, tunnelKeySize: 28, cores: 1 },
  { underlay: 6, tunnelKeySize: 44, cores: 2, hasBarriers: true },
  { underlay: 4, tunnelKeySize: 28, cores: 2 },
];
const HOOK_PAIRS = ['veth', 'tap', 'host'].flatMap((hook) =>
  ['veth', 'tap', 'peer'].map((to) => `${hook} to ${to}`),
);
const CONNECTION_KINDS = ROUTE_NAMES.flatMap((name) =>
  VERSIONS.flatMap((version) => [`${name} IPv${version}`, `${name} IPv${version} reply`]),
);
/** The programs must forward at least MIN_HITS frames of each of these kinds. */
const KINDS = [
  ...CONNECTION_KINDS,
  ...HOOK_PAIRS,
  'vxlan to veth',
  'vxlan to tap',
  'TCP',
  'UDP',
  'SYN, FIN or RST',
  'super-frame',
  'damaged',
];
const MIN_HITS = 100;
const SWEPT_PER_ROUTE = IS_SOAK ? 200 : 24;

void t.test('the programs forward only what the core forwards', { skip }, async (test) => {
  test.setTimeout(0);
  if (!IS_SOAK) test.comment(`OVERLAYD_SEED=${SEED} repeats this run`);
  const hits = new Map<string, number>();
  let guardDrops = 0;
  for (const [index, run] of RUNS.entries()) {
    const comparison = new Comparison({ ...run, seed: SEED + index });
    test.teardown(() => comparison.kernel.close());
    test.equal(comparison.run(FRAMES_PER_RUN), undefined, JSON.stringify(run));
    for (const [kind, count] of comparison.hits) hits.set(kind, (hits.get(kind) ?? 0) + count);
    const core = comparison.cachingCore.harness;
    guardDrops += Math.min(core.drops('guard-ip'), core.drops('guard-mac'), core.drops('guard-dhcp'));
  }
  for (const kind of KINDS)
    test.ok((hits.get(kind) ?? 0) >= MIN_HITS, `${hits.get(kind) ?? 0} hits: ${kind}`);
  test.ok(guardDrops >= MIN_HITS, `each guard dropped at least ${guardDrops} frames`);
});

void t.test('the programs obey network policy while its rules and sets change', { skip }, async (test) => {
  test.setTimeout(0);
  const hits = new Map<string, number>();
  for (const [index, run] of RUNS.slice(0, 2).entries()) {
    const comparison = new Comparison({ ...run, seed: SEED + index, hasPolicies: true });
    test.teardown(() => comparison.kernel.close());
    test.equal(comparison.run(FRAMES_PER_RUN), undefined, JSON.stringify(run));
    for (const [kind, count] of comparison.hits) hits.set(kind, (hits.get(kind) ?? 0) + count);
    for (const reason of ['policy-in', 'policy-out'] as const)
      test.ok(comparison.cachingCore.harness.drops(reason) > 0, reason);
  }
  for (const route of ROUTE_NAMES) {
    const count = (hits.get(`policed, ${route}`) ?? 0) + (hits.get(`policed, ${route} reply`) ?? 0);
    test.ok(count > 0, `${count} hits at a port with a policy: ${route}`);
  }
});

void t.test('the programs and the core agree when UDP leaves a silent backend', { skip }, async (test) => {
  test.setTimeout(0);
  const comparison = new Comparison({ ...RUNS[0]!, seed: SEED, routes: ['service', 'published port'] });
  test.teardown(() => comparison.kernel.close());
  const h = comparison.cachingCore.harness;
  let difference = comparison.run(500);
  for (let round = 0; round < 60 && difference === undefined; round++) {
    h.pass(20_000, 1_000);
    for (const version of VERSIONS) putServices(h, version, round % BACKENDS.length);
    difference = comparison.run(50);
  }
  test.equal(difference, undefined);
});

// Two addresses with a tracked connection have no pair entries. A long run therefore has few of them.
void t.test('pair entries with the host link give way to mesh ports', { skip }, async (test) => {
  test.setTimeout(0);
  const untracked = ['outbound', 'from the host'] as const;
  for (const [index, run] of RUNS.entries()) {
    const comparison = new Comparison({ ...run, seed: SEED + index, routes: untracked });
    test.teardown(() => comparison.kernel.close());
    test.equal(comparison.run(2_000), undefined, 'before the first tracked connection');
    for (const route of untracked) {
      const hits = VERSIONS.map((v) => comparison.hits.get(`SYN, FIN or RST, ${route} IPv${v}`) ?? 0);
      test.ok(Math.max(...hits) > 0, `the programs forward SYN, FIN and RST segments: ${route}`);
    }
    comparison.traffic.routes = ['outbound', 'published port', 'through an ingress host'];
    test.equal(comparison.run(4_000), undefined, 'while tracked connections appear');
    comparison.restart();
    test.equal(comparison.run(1_000), undefined, 'after a restart');
    comparison.restart();
    comparison.cachingCore.harness.pass(2_000);
    test.equal(comparison.run(1_000), undefined, 'after the new core has read the inherited connections');
  }
});

const UNTRACKED_ROUTES = [
  'switched locally',
  'to a peer',
  'from a peer',
  'routed',
  'outbound',
  'from the host',
] as const;

// A container that has used a virtual IP or a hairpin flow has few pair entries, so each run starts afresh.
void t.test(
  'UDP from new sockets bypasses the core until a connection is tracked',
  { skip },
  async (test) => {
    test.setTimeout(0);
    const tracked = [
      ['service', 'hairpin on a peer'],
      ['hairpin', 'hairpin on a peer'],
      ['published port', 'published port from the gateway', 'through an ingress host'],
    ] as const;
    const hits = new Set<string>();
    for (let index = 0; index < (IS_SOAK ? 10 : 1) * tracked.length * 2; index++) {
      const run = { ...RUNS[index % RUNS.length]!, cores: index < tracked.length ? 1 : 2 } as const;
      const options = { ...run, seed: SEED + index, routes: UNTRACKED_ROUTES, hasNewSockets: true };
      const comparison = new Comparison(options);
      test.teardown(() => comparison.kernel.close());
      test.equal(comparison.run(2_000), undefined, JSON.stringify(run));
      for (const kind of comparison.hits.keys()) hits.add(kind);

      const routes = tracked[index % tracked.length]!;
      comparison.traffic.routes = [...routes, ...UNTRACKED_ROUTES];
      test.equal(comparison.run(4_000), undefined, `beside ${routes.join(', ')}`);
      comparison.restart();
      comparison.cachingCore.harness.pass(2_000);
      test.equal(comparison.run(1_000), undefined, 'after a restart');
    }

    const kinds = UNTRACKED_ROUTES.flatMap((route) =>
      VERSIONS.flatMap((v) => [`${route} IPv${v}`, `${route} IPv${v} reply`]),
    );
    test.strictSame(
      kinds.filter((kind) => !hits.has(`new socket, ${kind}`)),
      [],
      'the programs forward the first datagram of each kind',
    );
  },
);

// The core without a cache has no port rows, and judges every connection by itself.
void t.test('port entries change nothing for ordinary connections', { skip }, async (test) => {
  test.setTimeout(0);
  for (const [index, routes] of [UNTRACKED_ROUTES, ['hairpin'] as const].entries()) {
    const options = { seed: SEED + index, routes, hasPolicies: true, isOrderly: true };
    const comparison = new Comparison({ ...RUNS[2 + index]!, ...options });
    test.teardown(() => comparison.kernel.close());
    test.equal(comparison.run(6_000), undefined, 'while rules and sets change');
    for (const kind of routes.flatMap((route) => [route, `${route} reply`]))
      test.ok(comparison.hits.has(`policed SYN, ${kind}`), `the programs forward SYNs under policy: ${kind}`);
    comparison.traffic.routes = ROUTE_NAMES;
    test.equal(comparison.run(4_000), undefined, 'while connections of other kinds appear');
  }
});

// The core without a cache has no kernel rows, and sees every segment.
void t.test('kernel rows change nothing for whole connections to a virtual IP', { skip }, async (test) => {
  test.setTimeout(0);
  for (const [index, run] of RUNS.slice(2).entries()) {
    const options = { seed: SEED + index, hasWholeConnections: true, hasPolicies: index === 1 };
    const comparison = new Comparison({ ...run, ...options });
    test.teardown(() => comparison.kernel.close());
    test.equal(comparison.run(FRAMES_PER_RUN / 2), undefined, JSON.stringify(options));

    const [counted, expected] = comparison.serviceTotals();
    test.same(counted, expected, 'the services have counted the same connections');
    for (const version of VERSIONS) {
      for (const kind of [`SYN, service IPv${version}`, `SYN, FIN or RST, service IPv${version} reply`])
        test.ok((comparison.hits.get(kind) ?? 0) >= MIN_HITS, `${comparison.hits.get(kind)} hits: ${kind}`);
    }
  }
});

void t.test(
  'the programs follow a virtual IP that a container takes and gives back',
  { skip },
  async (test) => {
    test.setTimeout(0);
    for (const [index, run] of [RUNS[0]!, RUNS[2]!].entries()) {
      const comparison = new Comparison({
        ...run,
        seed: SEED + index,
        routes: ['service', 'former service'],
      });
      test.teardown(() => comparison.kernel.close());
      const takers = [CONTAINERS[1]!, REMOTE_STATIONS[0]!];
      for (const take of takers.flatMap((taker) =>
        VERSIONS.flatMap((version) => takeoversOf(version, taker)),
      ))
        for (const change of [take, new Topology(run.underlay).restore]) {
          test.equal(comparison.run(300), undefined, JSON.stringify(run));
          comparison.apply(change);
        }
    }
  },
);

/** Each kind names a route, the owner of its outside address, and the frames that a program must forward. */
const EGRESS_KINDS = (
  [
    ['to a server', ['no egress host', 'this host', 'a peer'], ['TCP', 'UDP', 'SYN', 'policed']],
    ['from a client', ['a peer', 'all down'], ['TCP', 'UDP', 'policed']],
    ['from a peer to a server', ['no egress host', 'this host', 'a peer', 'all down'], ['TCP', 'UDP']],
  ] as const
).flatMap(([route, owners, frames]) =>
  [route, `${route} reply`].flatMap((kind) =>
    owners.flatMap((owner) => frames.map((frame) => `${kind}, ${owner}, ${frame}`)),
  ),
);

// A reply keeps its path until the next request, so each change also brings late replies via the former host.
void t.test('the programs follow egress hosts while those change', { skip }, async (test) => {
  test.setTimeout(0);
  const routes = [...EGRESS_ROUTE_NAMES, 'to a server'] as const;
  const runs = [
    RUNS[0]!,
    RUNS[2]!,
    { ...RUNS[1]!, hasPolicies: true },
    { ...RUNS[3]!, hasPolicies: true, isOrderly: true },
  ];
  const hits = new Map<string, number>();
  for (const [index, run] of runs.entries()) {
    const comparison = new Comparison({ ...run, seed: SEED + index, routes, hasEgressHosts: true });
    test.teardown(() => comparison.kernel.close());
    test.equal(comparison.run(FRAMES_PER_RUN / 2), undefined, JSON.stringify(run));
    comparison.traffic.routes = [
      ...routes,
      'outbound',
      'published port',
      'through an ingress host',
      'routed',
    ];
    test.equal(comparison.run(FRAMES_PER_RUN / 4), undefined, 'while connections of other kinds appear');
    for (const [kind, count] of comparison.hits) hits.set(kind, (hits.get(kind) ?? 0) + count);
  }
  for (const kind of EGRESS_KINDS) test.ok(hits.has(kind), `${hits.get(kind) ?? 0} hits: ${kind}`);
});

// Without a row, the connection's responses would follow a change of the egress host.
void t.test('the core sees a connection that a server opens via the egress host', { skip }, async (test) => {
  const { kernel, cachingCore, egressSets } = new Comparison({
    ...RUNS[0]!,
    seed: SEED,
    hasEgressHosts: true,
  });
  test.teardown(() => kernel.close());
  egressSets!.put(MAIN, ['peer 0'])(cachingCore.harness);
  const { mac, addresses } = CONTAINERS[0]!;
  const smallMss = concat(Uint8Array.of(2, 4), u16(536));
  for (const version of VERSIONS) {
    const ends = {
      version,
      from: ROUTER,
      to: mac,
      source: OUTSIDE[version],
      destination: addresses[version],
    };
    const spec = { ...ends, sourcePort: 25, options: smallMss, payload: new Uint8Array() };
    const segment = (flags: number, destinationPort: number) => ({
      place: { peer: 0, network: MAIN },
      vnet: vnet(),
      frame: tcp({ ...spec, flags, destinationPort }).frame,
    });
    cachingCore.handle(segment(SYN | ACK, 40_000));
    test.equal(kernel.handle(segment(SYN | ACK, 40_001)).kind, 'forwarded', `the next reply, IPv${version}`);
    test.not(kernel.handle(segment(SYN, 113)).kind, 'forwarded', `a SYN, IPv${version}`);
  }
});

// The random runs cannot show this: their core either sees all frames, or no time passes.
void t.test(
  'datagrams in the kernel keep their rows until the egress host changes',
  { skip },
  async (test) => {
    const { kernel, cachingCore, egressSets } = new Comparison({
      ...RUNS[0]!,
      seed: SEED,
      hasEgressHosts: true,
    });
    test.teardown(() => kernel.close());
    const { mac, addresses, place: container } = CONTAINERS[0]!;
    const [outbound, published] = [5000, 5001];
    const datagram = (place: Place, from: string, to: string, port: number) => {
      const [source, destination] = from === mac ? [addresses[4], OUTSIDE[4]] : [OUTSIDE[4], addresses[4]];
      const ends = { from, to, source, destination, sourcePort: port, destinationPort: port };
      return { place, vnet: vnet(), frame: udp({ ...ends, version: 4, payload: new Uint8Array(8) }).frame };
    };
    const sent = [outbound, published].map((port) => datagram(container, mac, ROUTER, port));
    const reply = datagram({ peer: 0, network: MAIN }, ROUTER, mac, outbound);
    egressSets!.put(MAIN, ['peer 0'])(cachingCore.harness);
    for (const arrival of [datagram({ port: 'host link' }, HOST, ROUTER, published), ...sent, reply])
      cachingCore.handle(arrival);
    const verdicts = new Set<string>();
    for (let seconds = 0; seconds < 240; seconds += 2) {
      cachingCore.harness.pass(2_000);
      for (const arrival of sent) verdicts.add(kernel.handle(arrival).kind);
    }
    test.same([...verdicts], ['forwarded'], 'the core sees no datagram for longer than a row lasts');
    egressSets!.put(MAIN, ['peer 1'])(cachingCore.harness);
    cachingCore.handle(reply);
    test.same(
      sent.map((arrival) => cachingCore.handle(arrival)[0]?.place),
      [{ peer: 1, network: MAIN }, { port: 'host link' }],
    );
  },
);

// The seed is fixed, so that the few connections cover every kind.
void t.test(
  'packets around each MTU are delivered, split or answered on every path',
  { skip },
  async (test) => {
    test.setTimeout(0);
    for (const hasStrictMtus of [false, true]) {
      const sweep = new SizeSweep({ underlay: 4, tunnelKeySize: 44, hasStrictMtus });
      test.teardown(() => sweep.kernel.close());
      const dice = new Dice(SEED);
      for (let i = 0; i < SWEPT_PER_ROUTE; i++)
        for (const [index, route] of ROUTE_NAMES.entries()) {
          const connection = newConnection(dice, [route]);
          const sourcePort = 10_000 + i * ROUTE_NAMES.length + index;
          sweep.run({ ...connection, ends: { ...connection.ends, sourcePort } });
        }
      const outcomes = ['port to a port', 'port to a peer', 'peer to a port'].flatMap((way) =>
        ['whole', 'split', 'answered'].map((outcome) => `from a ${way}, ${outcome}`),
      );
      const missing = [...CONNECTION_KINDS, ...outcomes].filter((kind) => !sweep.seen.has(kind));
      test.same(missing, [], hasStrictMtus ? 'before Linux 5.12' : 'from Linux 5.12');
    }
  },
);

/**
 * The headers of a frame above 64 KiB, by their names. A test run cannot take so large a frame, so the
 * payload stays small.
 */
function bigFormsOf(frame: Uint8Array): Record<string, Uint8Array> {
  const copy = Uint8Array.from(frame);
  const isIpv4 = read16(frame, 12) === 0x0800;
  write16(copy, isIpv4 ? 16 : 18, 0);
  if (isIpv4) return { IPv4: summed(copy, 14) };
  const jumbo = concat(Uint8Array.of(copy[20] ?? 0, 0, 0xc2, 4, 0, 0), u16(frame.length - 46));
  return { IPv6: copy, jumbogram: concat(copy.subarray(0, 54), jumbo, copy.subarray(54)).fill(0, 20, 21) };
}

void t.test('a port entry for DNS does not let DHCP replies past the guard', { skip }, async (test) => {
  const { kernel, traffic, cachingCore, policies } = new Comparison({
    ...RUNS[0]!,
    seed: SEED,
    hasPolicies: true,
  });
  policies!.openAll()(cachingCore.harness);
  test.teardown(() => kernel.close());
  const kinds = ['IPv4 reply', 'IPv4 request', 'IPv6 reply', 'IPv6 request'];
  const seen = new Set<string>();
  // With some seeds, one of the kinds is rare.
  for (let i = 0; i < 20_000 || (seen.size < kinds.length && i < 500_000); i++) {
    const { connection, arrival } = traffic.next();
    // The DHCP replies of a sender without a guard would get exact entries.
    if (/damaged|spoofed/.test(connection.kind)) continue;
    const [departure] = cachingCore.handle(arrival);
    if (connection.isTcp || departure?.place === undefined) continue;
    const { version } = connection.ends;
    const at = version === 4 ? 34 : 54;
    const isReply = Buffer.from(arrival.frame).readUInt16BE(at) === 53;
    if (!isReply) connection.reply = replyTo(connection, departure.place, departure.frame);
    const isForwardedWith = (clientPort: number): boolean => {
      const frame = Buffer.from(arrival.frame);
      frame.writeUInt16BE(clientPort, isReply ? at + 2 : at);
      return kernel.handle({ ...arrival, frame }).kind === 'forwarded';
    };
    if (!isForwardedWith(12_345)) continue;
    const [server, client] = version === 4 ? [67, 68] : [547, 546];
    const outcome = isForwardedWith(isReply ? client : server) ? 'forwarded' : 'missed';
    seen.add(`IPv${version} ${isReply ? 'reply' : 'request'} ${outcome}`);
  }
  test.strictSame(
    [...seen].sort(),
    kinds.map((kind) => `${kind} missed`),
  );
});

void t.test('a BIG TCP frame is forwarded like a smaller super-frame', { skip }, async (test) => {
  const comparison = new Comparison({ underlay: 4, tunnelKeySize: 44, cores: 1, seed: SEED });
  const { kernel, traffic, cachingCore } = comparison;
  test.teardown(() => kernel.close());
  const forwarded = new Set<string>();
  const wrong: string[] = [];
  for (let i = 0; i < 20_000; i++) {
    const { connection, arrival } = traffic.next();
    if (readVnet(arrival.vnet).gsoType === GSO.none) continue;
    cachingCore.handle(arrival);
    const small = kernel.handle(arrival);
    if (small.kind !== 'forwarded') continue;
    for (const [form, frame] of Object.entries(bigFormsOf(arrival.frame))) {
      const big = kernel.handle({ ...arrival, frame });
      const expected = { ...small, frame: bigFormsOf(small.frame)[form] };
      if (
        connection.isTcp
          ? !isDeepStrictEqual({ ...big, frame: Uint8Array.from(big.frame) }, expected)
          : big.kind === 'forwarded'
      )
        wrong.push(`${connection.kind}, ${form}`);
      if (kernel.handle({ ...arrival, frame, vnet: vnet() }).kind === 'forwarded')
        wrong.push(`${connection.kind}, ${form}, without gso_size`);
      if (big.kind === 'forwarded') forwarded.add(form);
    }
  }
  test.same(wrong, []);
  test.same([...forwarded].sort(), ['IPv4', 'IPv6', 'jumbogram']);
});

// The seed is fixed, because a random change of the tables could remove the wrong entries before their use.
void t.test('the comparison notices a wrong entry', { skip }, async (test) => {
  const comparison = new Comparison({ underlay: 4, tunnelKeySize: 44, cores: 1, seed: SEED });
  test.teardown(() => comparison.kernel.close());
  test.equal(comparison.run(500), undefined);
  const h = comparison.cachingCore.harness;
  for (let slot = 0; slot < CACHE_ENTRIES; slot++)
    h.core.bytes[CACHE_ENTRY_BASE + slot * CACHE_ENTRY_SIZE + ACTION_EDITS] = 0;
  test.match(comparison.run(500), /the program sent .*\nthe core sent/);
});

void t.test('entries are not used without a tunnel or after the lease', { skip }, async (test) => {
  const comparison = new Comparison({ underlay: 4, tunnelKeySize: 44, cores: 1, seed: SEED });
  const { kernel, traffic, cachingCore } = comparison;
  test.teardown(() => kernel.close());
  const arrivals = Array.from({ length: 500 }, () => traffic.next().arrival).filter(
    ({ place }) => 'port' in place,
  );
  for (const arrival of arrivals) cachingCore.handle(arrival);
  const outputs = (): string[] => {
    const verdicts = arrivals.map((arrival) => kernel.handle(arrival));
    const kinds = verdicts.flatMap((each) =>
      each.kind === 'forwarded' ? each.destination.split(' ', 1) : [],
    );
    return [...new Set(kinds)].sort();
  };
  test.same(outputs(), ['peer', 'tap', 'veth']);
  setTunnel(kernel.maps, undefined);
  test.same(outputs(), ['tap', 'veth']);
  const h = cachingCore.harness;
  h.core.view.setBigUint64(CACHE_HEADER + HEADER_LEASE, cachingCore.kernelNs, true);
  test.same(outputs(), []);
});
