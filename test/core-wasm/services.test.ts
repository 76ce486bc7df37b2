/** Clients' packets to a service reach a member, and what it answers comes from the service. */
import t from 'tap';
import { OP_NEIGHBOUR_PUT } from '../../agent/datapath/dataplane/shared/core-abi.ts';
import { concat, ip, mac, onesSum, read16, u32 } from '../model/bytes.ts';
import {
  CLIENT,
  NEIGHBOUR,
  OTHER_HOST,
  PORT,
  REMOTES,
  RST,
  SYN,
  TCP,
  VIP,
  VNI,
  answers,
  asks,
  endsOf,
  fragments,
  putMember,
  putService,
  sent,
  served,
  shown,
  summed,
} from '../model/balanced.ts';
import { ACK, FIN, GSO, MAC_A, MAC_B, arp, icmp, ndp, pattern, tcp, udp, vnet } from '../model/frame.ts';
import { Harness, vxlan } from '../model/harness.ts';
import { NET, PEER, ROUTER, isSummed, macsOf, only } from '../model/router.ts';
import { ENCRYPTED_NET, encryptedPair } from '../model/encrypted-host.ts';
import { isSound, layersOf, segment } from '../model/segment.ts';

const MSS = 1000;
const SEGMENTS = 5;

for (const version of [4, 6] as const) {
  const client = shown(CLIENT[version]);
  const vip = shown(VIP[version]);
  const members = REMOTES[version].map(shown);
  const toClient = { source: vip, destination: client, sourcePort: 80, destinationPort: 5000 };

  void t.test(`IPv${version}: there and back, TCP and UDP, sums finished or not`, async (sub) => {
    const h = served(version);
    for (const build of [tcp, udp]) {
      for (const finish of ['finished', 'partial'] as const) {
        const asked = build(asks(version, { payload: Uint8Array.of(1, 2, 3) }), finish);
        const offload = { flags: 1, csumStart: asked.l4, csumOffset: build === tcp ? 16 : 6 };
        h.tap(0, finish === 'partial' ? vnet(offload) : vnet(), asked.frame);
        const there = sent(sub, h);
        sub.ok(isSound(there), 'its checksums are right');
        const { source, sourcePort, destination, destinationPort } = endsOf(there);
        sub.same([source, sourcePort, destinationPort], [client, 5000, PORT]);
        sub.ok(members.includes(destination), destination);
        h.tunnel(OTHER_HOST, vxlan(VNI, build(answers(version, there)).frame));
        const received = only(sub, h);
        sub.equal(received.port, 0);
        sub.ok(isSound(received.frame));
        sub.same(endsOf(received.frame), toClient);
        h.reset();
      }
    }
    sub.equal(h.counter('balanced'), 2, 'the second SYN belongs to the first connection');
  });

  void t.test(
    `IPv${version}: to the member itself, from the port of a connection that is over`,
    async (sub) => {
      const h = served(version);
      h.tap(0, vnet(), tcp(asks(version)).frame);
      const there = sent(sub, h);
      const reply = (flags: number): Uint8Array => vxlan(VNI, tcp(answers(version, there, { flags })).frame);
      for (const flags of [SYN | ACK, FIN | ACK]) {
        h.tunnel(OTHER_HOST, reply(flags));
        sub.same(endsOf(only(sub, h).frame), toClient);
        h.reset();
      }
      h.tap(0, vnet(), tcp(asks(version, { flags: FIN | ACK })).frame);
      h.reset();
      for (const flags of [SYN | ACK, ACK]) {
        h.tunnel(OTHER_HOST, reply(flags));
        const { source, sourcePort } = endsOf(only(sub, h).frame);
        sub.same([source, sourcePort], [endsOf(there).destination, PORT]);
        h.reset();
      }
    },
  );

  void t.test(`IPv${version}: whole super-frames`, async (sub) => {
    const h = served(version);
    const payload = pattern(SEGMENTS * MSS);
    const gsoType = version === 4 ? GSO.tcpv4 : GSO.tcpv6;
    const offload = (l4: number, headerLength: number) =>
      vnet({ flags: 1, gsoType, headerLength, gsoSize: MSS, csumStart: l4, csumOffset: 16 });
    const { frame, l4, headers } = tcp(asks(version, { payload, flags: ACK }), 'partial');
    h.tap(0, offload(l4, headers), frame);
    const pieces = h.datagrams().map(({ bytes }) => bytes.subarray(8));
    sub.equal(pieces.length, SEGMENTS);
    sub.ok(pieces.every(isSound));
    sub.equal(new Set(pieces.map((piece) => endsOf(piece).destination)).size, 1);
    h.reset();

    const reply = tcp(answers(version, pieces[0] ?? frame, { payload, flags: ACK }), 'partial');
    const cut = segment(offload(reply.l4, reply.headers), reply.frame).map((piece) => vxlan(VNI, piece));
    h.tunnel(OTHER_HOST, concat(...cut), cut[0]?.length);
    const received = only(sub, h);
    sub.equal(received.frames, SEGMENTS, 'joined again');
    sub.same(endsOf(received.frame), toClient);
    const parts = segment(received.vnet, received.frame);
    sub.ok(parts.every(isSound));
  });

  void t.test(`IPv${version}: a member on the client's host`, async (sub) => {
    const h = served(version, [NEIGHBOUR[version]]);
    const asked = tcp(asks(version), 'partial');
    const offload = vnet({ flags: 1, csumStart: asked.l4, csumOffset: 16 });
    h.tap(0, offload, asked.frame);
    const there = only(sub, h);
    sub.equal(there.port, 1);
    sub.same(macsOf(there.frame), [MAC_B, MAC_A]);
    sub.same(endsOf(there.frame), {
      source: client,
      destination: shown(NEIGHBOUR[version]),
      sourcePort: 5000,
      destinationPort: PORT,
    });
    h.reset();
    const { frame } = tcp({
      ...answers(version, there.frame),
      from: MAC_B,
      source: NEIGHBOUR[version],
      flags: ACK,
    });
    h.tap(1, vnet(), frame);
    const received = only(sub, h);
    sub.equal(received.port, 0);
    sub.ok(isSound(received.frame));
    sub.same(endsOf(received.frame), toClient);
  });

  void t.test(`IPv${version}: a container that gets itself`, async (sub) => {
    const h = served(version, [CLIENT[version]]);
    h.tap(0, vnet(), tcp(asks(version)).frame);
    const there = only(sub, h);
    sub.equal(there.port, 0);
    sub.same(macsOf(there.frame), [MAC_A, ROUTER]);
    sub.ok(isSound(there.frame));
    sub.same(endsOf(there.frame), {
      source: vip,
      destination: client,
      sourcePort: 5000,
      destinationPort: PORT,
    });
    h.reset();
    h.tap(0, vnet(), tcp(asks(version, { sourcePort: PORT, destinationPort: 5000, flags: ACK })).frame);
    const received = only(sub, h);
    sub.ok(isSound(received.frame));
    sub.same(endsOf(received.frame), toClient);
    h.reset();

    const refused = { ...asks(version), type: version === 4 ? 3 : 1, code: version === 4 ? 3 : 4 };
    h.tap(0, vnet(), icmp({ ...refused, payload: there.frame.subarray(14) }));
    const reported = only(sub, h).frame;
    isSummed(sub, reported);
    const quote = reported.subarray((layersOf(reported)?.l4 ?? 0) + 8 - 14);
    sub.same(endsOf(concat(reported.subarray(0, 14), quote.subarray(14))), {
      source: client,
      destination: vip,
      sourcePort: 5000,
      destinationPort: 80,
    });
  });

  void t.test(`IPv${version}: fragments go where the first one goes`, async (sub) => {
    const h = served(version);
    const payload = pattern(3000);
    const asked = fragments(udp(asks(version, { payload })).frame, 7, 1400);
    for (const part of asked) h.tap(0, vnet(), part);
    const there = h.datagrams().map(({ bytes }) => bytes.subarray(8));
    const destinations = new Set(there.map((part) => endsOf(part).destination));
    sub.same([there.length, destinations.size], [3, 1]);
    sub.ok(members.includes([...destinations][0] ?? ''));
    sub.ok(isSound(joined(there)), 'the checksum of the whole');
    h.reset();

    const first = udp(asks(version)).frame;
    h.tap(0, vnet(), first);
    const reply = answers(version, sent(sub, h), { payload });
    for (const part of fragments(udp(reply).frame, 8, 1400)) {
      h.tunnel(OTHER_HOST, vxlan(VNI, part));
      const received = only(sub, h).frame;
      sub.same([endsOf(received).source, endsOf(received).destination], [vip, client]);
      h.reset();
    }
  });

  void t.test(
    `IPv${version}: errors speak of the service to its client, of the client to the member`,
    async (sub) => {
      const h = served(version);
      h.tap(0, vnet(), udp(asks(version, { payload: new Uint8Array(16) })).frame);
      const there = sent(sub, h);
      const answer = answers(version, there);
      const unreachable = { type: version === 4 ? 3 : 1, code: version === 4 ? 3 : 4 };
      const error = icmp({ ...answer, ...unreachable, payload: there.subarray(14) });
      const receivedOf = (): Uint8Array => {
        const { frame } = only(sub, h);
        h.reset();
        return frame;
      };
      h.tunnel(OTHER_HOST, vxlan(VNI, udp(answer).frame));
      const given = receivedOf();
      h.tunnel(OTHER_HOST, vxlan(VNI, error));
      const reported = receivedOf();
      isSummed(sub, reported);
      const outer = endsOf(reported);
      sub.same([outer.source, outer.destination], [vip, client], 'from the service');
      sub.same(quotedEnds(reported), {
        source: client,
        destination: vip,
        sourcePort: 5000,
        destinationPort: 80,
      });

      h.tap(0, vnet(), icmp({ ...asks(version), ...unreachable, payload: given.subarray(14) }));
      const back = sent(sub, h);
      isSummed(sub, back);
      sub.equal(endsOf(back).destination, shown(answer.source ?? ''));
      sub.same(quotedEnds(back), {
        source: shown(answer.source ?? ''),
        destination: client,
        sourcePort: PORT,
        destinationPort: 5000,
      });
    },
  );

  void t.test(`IPv${version}: a datagram too large for the path`, async (sub) => {
    const h = served(version);
    h.peer(PEER, OTHER_HOST, 1330);
    h.tap(0, vnet(), udp(asks(version, { payload: new Uint8Array(1300) })).frame);
    const { port, frame } = only(sub, h);
    sub.equal(port, 0);
    isSummed(sub, frame);
    sub.same(macsOf(frame), [MAC_A, ROUTER]);
    sub.same([endsOf(frame).source, endsOf(frame).destination], [vip, client]);
    sub.same(quotedEnds(frame), { source: client, destination: vip, sourcePort: 5000, destinationPort: 80 });
  });

  void t.test(`IPv${version}: echo, and what is no member's`, async (sub) => {
    const h = served(version);
    const [request, reply] = version === 4 ? [8, 0] : [128, 129];
    h.tap(0, vnet(), icmp({ ...asks(version), type: request, payload: pattern(20) }));
    const { frame } = only(sub, h);
    isSummed(sub, frame);
    sub.equal(frame[layersOf(frame)?.l4 ?? 0], reply);
    sub.same([endsOf(frame).source, endsOf(frame).destination], [vip, client]);
    h.reset();
    h.tunnel(OTHER_HOST, vxlan(VNI, tcp({ ...answers(version, frame), source: REMOTES[version][0] }).frame));
    sub.equal(endsOf(only(sub, h).frame).source, members[0], 'who was not asked keeps his address');
  });
}

void t.test('on a network without a gateway, the service is on the link', async (sub) => {
  const h = new Harness('debug');
  h.network(NET, VNI);
  h.port(0, NET);
  h.port(1, NET);
  const question = arp({ senderIp: CLIENT[4], targetIp: VIP[4] });
  h.tap(0, vnet(), question);
  sub.equal(h.counter('answered'), 0, 'not before there is one');
  h.reset();
  for (const version of [4, 6] as const) {
    putService(h, { service: version, address: VIP[version] });
    putMember(h, 0, NEIGHBOUR[version], { service: version });
  }
  for (const to of ['ff:ff:ff:ff:ff:ff', ROUTER]) {
    h.tap(0, vnet(), arp({ to, senderIp: CLIENT[4], targetIp: VIP[4] }));
    sub.same(macsOf(only(sub, h).frame), [MAC_A, ROUTER]);
    h.reset();
  }
  const solicitation = { type: 135, source: CLIENT[6], target: VIP[6], option: MAC_A } as const;
  h.tap(0, vnet(), ndp({ ...solicitation, to: '33:33:ff:00:00:09', destination: 'ff02::1:ff00:9' }));
  sub.same(macsOf(only(sub, h).frame), [MAC_A, ROUTER]);
  h.reset();
  h.tap(1, vnet(), arp({ from: MAC_B, senderIp: NEIGHBOUR[4], targetIp: '10.42.0.77' }));
  h.reset();
  h.tap(0, vnet(), tcp(asks(4)).frame);
  const there = only(sub, h);
  sub.equal(there.port, 1);
  sub.equal(endsOf(there.frame).destinationPort, 80, 'the port that the client asked for');
});

void t.test('a port of a service may be another one', async (sub) => {
  const h = served(4, []);
  putService(h, { service: 1, address: VIP[4], protocol: TCP, port: 443 });
  putMember(h, 0, REMOTES[4][0], { service: 1, port: 8443 });
  h.tap(0, vnet(), tcp(asks(4, { destinationPort: 443 })).frame);
  sub.equal(endsOf(sent(sub, h)).destinationPort, 8443);
  h.tap(0, vnet(), tcp(asks(4)).frame);
  sub.equal(only(sub, h).frame[47], RST | ACK, 'nobody has the others');
});

void t.test('on an encrypted network nothing of a service is in clear', async (sub) => {
  const { a, b } = encryptedPair('debug');
  const [mine, other] = [CLIENT[4], '10.42.1.1'];
  putService(a.h, { address: VIP[4], network: ENCRYPTED_NET });
  putMember(a.h, 0, other, { network: ENCRYPTED_NET, port: PORT });
  a.h.command({ op: OP_NEIGHBOUR_PUT, network: ENCRYPTED_NET, ip: ip(other), mac: mac(MAC_B) });
  a.h.tap(0, vnet(), tcp(asks(4)).frame);
  const [asked, ...more] = a.sent();
  sub.same([asked?.[0], more.length], [4, 0], 'one sealed datagram');
  b.receive('192.0.2.1', asked ?? new Uint8Array());
  const there = only(sub, b.h).frame;
  sub.same(endsOf(there), { source: mine, destination: other, sourcePort: 5000, destinationPort: PORT });
  b.h.reset();
  const ends = { source: other, destination: mine, sourcePort: PORT, destinationPort: 5000 };
  b.h.tap(0, vnet(), tcp(asks(4, { ...ends, from: MAC_B, to: MAC_A, flags: ACK })).frame);
  a.receive('192.0.2.2', b.sent()[0] ?? new Uint8Array());
  const received = only(sub, a.h).frame;
  sub.ok(isSound(received));
  sub.equal(endsOf(received).source, VIP[4]);
  a.close();
  b.close();
});

/** Of the packet that an ICMP error quotes. */
function quotedEnds(error: Uint8Array): ReturnType<typeof endsOf> {
  const { l4 } = layersOf(error) ?? { l4: 0 };
  const quote = error.subarray(l4 + 8);
  if (read16(error, 12) === 0x0800 && onesSum(quote.subarray(0, 20)) !== 0xffff)
    throw new Error('quoted header');
  return endsOf(concat(error.subarray(0, 14), quote));
}

/** The packet that fragments make. */
function joined(parts: readonly Uint8Array[]): Uint8Array {
  const [first] = parts;
  if (first === undefined) throw new Error('no fragment');
  const isIpv4 = read16(first, 12) === 0x0800;
  const headers = isIpv4 ? 34 : 54;
  const body = concat(...parts.map((part) => part.subarray(isIpv4 ? headers : headers + 8)));
  const head = first.slice(0, headers);
  if (isIpv4) {
    head.set(u32(20 + body.length).subarray(2), 16);
    head.set([0, 0], 20);
    return concat(summed(head, 14), body);
  }
  head.set(u32(body.length).subarray(2), 18);
  head[20] = first[54] ?? 0;
  return concat(head, body);
}
