/**
 * Uplinks under arbitrary messages and arbitrary schedules. The fake membership throws if it gets a call out
 * of turn.
 */
import { deepStrictEqual, ok } from 'node:assert';
import * as fc from 'fast-check';
import t from 'tap';
import { WireError } from '../../proto/bytes.ts';
import type { Address } from '../../proto/env.ts';
import { LINK_LIMITS } from '../../proto/uplink/link.ts';
import { BODY_MAX_BYTES } from '../../proto/uplink/messages.ts';
import type { UplinkMessage } from '../../proto/uplink/messages.ts';
import { UplinkHost } from '../model/uplink-host.ts';
import type { HeldWire } from '../model/uplink-host.ts';
import { testSeed } from '../seed.ts';

const HOMES = [1, 2, 3].map((i): Address => ({ ip: `127.200.0.${i}`, port: 7946 }));
const SERVERS = [1, 2].map((i): Address => ({ ip: `203.0.113.${i}`, port: 7946 }));
const EMPTY = { links: 0, streams: 0, queuedBytes: 0 };

// Few ids and addresses, so that the messages meet existing streams.
const peer = fc.oneof({ weight: 3, arbitrary: fc.constant(undefined) }, fc.constantFrom(...HOMES));
const body = fc.constantFrom(0, 1, 1_400, BODY_MAX_BYTES).map((length) => new Uint8Array(length));
const message: fc.Arbitrary<UplinkMessage> = fc.oneof(
  fc.record({ type: fc.constant('ack'), bytes: fc.constantFrom(0, 64, 20_000) }),
  fc.record({ type: fc.constant('no-route'), peer: fc.constantFrom(...HOMES) }),
  fc.record({ type: fc.constant('packet'), peer, body }),
  {
    weight: 8,
    arbitrary: fc.record({
      type: fc.constantFrom('open', 'accept', 'data', 'end'),
      peer,
      id: fc.constantFrom(1, 1, 1, 3),
      isFromDialler: fc.boolean(),
      body,
    }),
  },
);
const step = fc.record({
  kind: fc.constantFrom(
    'message',
    'message',
    'message',
    'message',
    'bytes',
    'dial',
    'packet',
    'write',
    'end',
    'close',
    'tick',
    'connect',
  ),
  which: fc.nat(11),
  message,
  bytes: fc.uint8Array({ maxLength: 12 }),
});

for (const [role, own, others] of [
  ['a reachable host', SERVERS[0]!, HOMES.slice(0, 2)],
  ['a host behind a router', HOMES[0]!, SERVERS],
] as const)
  void t.test(
    `${role} survives arbitrary messages within its windows, and frees everything with its links`,
    async () => {
      const property = fc.property(fc.array(step, { maxLength: 80, size: 'max' }), (steps) => {
        const host = new UplinkHost(own.ip);
        const { uplinks } = host;
        const wires = others.map((addr) => host.connect(addr));
        const confirmed = new Map<HeldWire, number>();
        const closedIds = new Set<number>();
        for (const { kind, which, ...input } of steps) {
          if (wires[which % 2]!.error !== undefined && which < 6)
            wires[which % 2] = host.connect(others[which % 2]!);
          const wire = wires[which % 2]!;
          const to = [...others, HOMES[2]!][which % 3]!;
          const id = [...host.streams.keys()][which % host.streams.size] ?? 0;
          if (kind === 'message' || kind === 'bytes') {
            const before = host.packets.length;
            try {
              wire.receive(input[kind]);
              if (kind === 'message' && input.message.type === 'ack')
                confirmed.set(wire, (confirmed.get(wire) ?? 0) + input.message.bytes);
            } catch (error) {
              if (!(error instanceof WireError)) throw error;
              wire.close(0, error.message);
            }
            if (own === SERVERS[0])
              ok(
                host.packets.slice(before).every((ip) => ip === wire.addr.ip),
                'a forged source',
              );
          } else if (kind === 'dial') {
            if (uplinks.takesPacket(0, { to, bytes: input.bytes })) host.dial(to);
          } else if (kind === 'packet') uplinks.takesPacket(0, { to, bytes: new Uint8Array(1_400) });
          else if (kind === 'write')
            uplinks.takesStream(0, { type: kind, id, bytes: new Uint8Array(which * 10_000) });
          else if (kind === 'tick') uplinks.tick(0);
          else if (kind === 'connect') wires[which % 2] = host.connect(wire.addr);
          else {
            uplinks.takesStream(0, { type: kind, id });
            closedIds.add(id);
          }
          for (const each of wires) {
            const inFlight = each.sent.reduce((sum, { length }) => sum + length, -(confirmed.get(each) ?? 0));
            ok(inFlight <= LINK_LIMITS.packetWindowBytes + 2 * BODY_MAX_BYTES, 'the window is exceeded');
          }
        }
        for (const wire of wires) wire.close(0, 'the test is over');
        deepStrictEqual(uplinks.usage, EMPTY);
        for (const [id, { end }] of host.streams)
          ok(end !== undefined || closedIds.has(id), 'a stream has no end');
      });
      await fc.assert(property, { seed: testSeed(), numRuns: 300 });
    },
  );

void t.test(
  'the bytes of concurrent streams arrive complete and in order, directly and forwarded',
  async () => {
    const lengths = fc.array(fc.oneof(fc.nat(20), fc.nat(70_000)), { maxLength: 4 });
    const plan = fc.record({
      from: fc.nat(2),
      offset: fc.constantFrom(1, 2),
      request: lengths,
      answer: lengths,
    });
    const noise = Uint8Array.from({ length: 300_000 }, (_, i) => Math.imul(i, i + 0x9e37_79b1) >>> 13);
    const property = fc.property(
      fc.array(plan, { minLength: 1, maxLength: 5 }),
      fc.iterator(fc.nat(3), { minLength: Infinity }),
      (plans, schedule) => {
        const hosts = [SERVERS[0]!, HOMES[0]!, HOMES[1]!].map(({ ip }) => new UplinkHost(ip));
        const pairs = hosts.slice(1).flatMap((host) => {
          const [up, down] = [host.connect(hosts[0]!.addr), hosts[0]!.connect(host.addr)];
          return [
            [up, down],
            [down, up],
          ] as const;
        });
        const deliver = (): void => {
          for (let busy = pairs; busy.length > 0;) {
            const [from, to] = busy[schedule.next().value! % busy.length]!;
            if (from.sent.length > 0) to.receive(from.sent.shift()!);
            busy = pairs.filter(([{ sent }]) => sent.length > 0);
          }
        };
        /** Writes the parts and ends the stream. Returns all bytes. */
        const send = (host: UplinkHost, id: number, start: number, parts: readonly number[]): Uint8Array => {
          let at = start;
          for (const length of parts)
            host.uplinks.takesStream(0, { type: 'write', id, bytes: noise.subarray(at, (at += length)) });
          host.uplinks.takesStream(0, { type: 'end', id });
          return noise.subarray(start, at);
        };
        const streams = plans.map(({ from, offset, ...parts }) => {
          const [dialler, acceptor] = [hosts[from]!, hosts[(from + offset) % 3]!];
          const id = dialler.dial(acceptor.addr);
          deliver();
          const acceptedId = [...acceptor.streams.keys()].at(-1)!;
          ok(dialler.streams.get(id)!.isConnected);
          deepStrictEqual(acceptor.streams.get(acceptedId)!.from, dialler.addr);
          return { dialler, acceptor, id, acceptedId, ...parts };
        });
        const expected = streams.flatMap(({ dialler, acceptor, id, acceptedId, request, answer }, i) => [
          { seen: acceptor.streams.get(acceptedId)!, bytes: send(dialler, id, 2 * i, request) },
          { seen: dialler.streams.get(id)!, bytes: send(acceptor, acceptedId, 2 * i + 1, answer) },
        ]);
        deliver();
        for (const { seen, bytes } of expected)
          ok(seen.end === 'end' && Buffer.concat(seen.chunks).equals(bytes));
        for (const { uplinks } of hosts) deepStrictEqual({ ...uplinks.usage, links: 0 }, EMPTY);
      },
    );
    await fc.assert(property, { seed: testSeed(), numRuns: 60 });
  },
);
