/** A virtual IP in the network's subnet gives way to a container. Those of 0.8.0 serve only older ones. */
import t from 'tap';
import { FORMER_CLIENT } from '../../agent/datapath/dataplane/dataplane.ts';
import {
  BINDING_FORMER_RANGE,
  BINDING_UNGUARDED,
  OP_NEIGHBOUR_PUT,
  OP_SERVICE_DEL,
} from '../../agent/datapath/dataplane/shared/core-abi.ts';
import {
  CLIENT,
  FORMER_VIP,
  NEIGHBOUR,
  OTHER_HOST,
  PORT,
  REMOTES,
  RST,
  VIP,
  VNI,
  answers,
  asks,
  endsOf,
  putMember,
  putService,
  remoteMac,
  sent,
  served,
  shown,
} from '../model/balanced.ts';
import type { Version } from '../model/balanced.ts';
import { ip, mac } from '../model/bytes.ts';
import { ACK, MAC_A, MAC_B, arp, ndp, tcp, udp, vnet } from '../model/frame.ts';
import { vxlan } from '../model/harness.ts';
import type { Harness } from '../model/harness.ts';
import { NET, ROUTER, bind, macsOf, only } from '../model/router.ts';

const ALL_NODES = { to: '33:33:00:00:00:01', destination: 'ff02::1' } as const;

/** The container on port 1 announces an address. Returns whether the announcement has reached port 0. */
function announces(h: Harness, version: Version, address: string): boolean {
  const frame =
    version === 4
      ? arp({ from: MAC_B, senderIp: address, targetIp: address })
      : ndp({ ...ALL_NODES, from: MAC_B, type: 136, source: address, target: address, option: MAC_B });
  h.reset();
  h.tap(1, vnet(), frame);
  return h.outs().some(({ port, frame: out }) => port === 0 && macsOf(out)[1] === MAC_B);
}

/** The client on port 0 is from the time of 0.8.0, unlike the container on port 1. */
function upgraded(version: Version): Harness {
  const h = served(version);
  bind(h, 0, MAC_A, Object.values(CLIENT), BINDING_FORMER_RANGE);
  putService(h, { service: 1, address: FORMER_VIP[version], client: FORMER_CLIENT });
  REMOTES[version].forEach((address, index) => putMember(h, index, address, { service: 1, port: PORT }));
  return h;
}

for (const version of [4, 6] as const) {
  const vip = VIP[version];
  const former = { destination: FORMER_VIP[version] };

  void t.test(`IPv${version}: only a container that may have a virtual IP can announce it`, async (sub) => {
    const h = served(version);
    sub.notOk(announces(h, version, vip), 'a guarded container with another address');
    sub.equal(h.drops('guard-ip'), 1);

    bind(h, 1, MAC_B, [vip]);
    sub.ok(announces(h, version, vip), 'a container whose own address it is');
    bind(h, 1, MAC_B, [NEIGHBOUR[version]], BINDING_UNGUARDED);
    sub.ok(announces(h, version, vip), 'a container without a guard');

    sub.notOk(announces(h, version, FORMER_VIP[version]), 'no container announces an address of 0.8.0');
    sub.equal(h.drops('guard-gateway'), 1);
  });

  void t.test(`IPv${version}: a container that takes a virtual IP gets its new connections`, async (sub) => {
    const h = served(version);
    h.tap(0, vnet(), tcp(asks(version)).frame);
    sent(sub, h);

    h.command({ op: OP_NEIGHBOUR_PUT, network: NET, ip: ip(vip), mac: mac(remoteMac(0)) });
    h.command({ op: OP_SERVICE_DEL, service: 0 });
    // The client's neighbour table still has the router's MAC for the address.
    for (const sourcePort of [5000, 5001]) {
      h.tap(0, vnet(), tcp(asks(version, { sourcePort })).frame);
      const frame = sent(sub, h);
      const { destination, destinationPort } = endsOf(frame);
      sub.strictSame([macsOf(frame)[0], destination, destinationPort], [remoteMac(0), shown(vip), 80]);
    }
  });

  for (const build of [tcp, udp])
    void t.test(
      `IPv${version}: a ${build.name.toUpperCase()} connection outlasts the row of its service`,
      async (sub) => {
        const h = served(version);
        h.tap(0, vnet(), build(asks(version)).frame);
        const first = sent(sub, h);
        h.tunnel(OTHER_HOST, vxlan(VNI, build(answers(version, first)).frame));
        h.reset();

        h.command({ op: OP_SERVICE_DEL, service: 0 });
        h.tap(0, vnet(), build(asks(version, { flags: ACK })).frame);
        sub.strictSame(endsOf(sent(sub, h)), endsOf(first));

        h.tap(0, vnet(), build(asks(version, { sourcePort: 5001 })).frame);
        sub.equal(h.counter('balanced'), 1, 'a new one gets no backend');
      },
    );

  void t.test(`IPv${version}: only a container of 0.8.0 reaches a virtual IP of that time`, async (sub) => {
    const h = upgraded(version);
    h.tap(0, vnet(), tcp(asks(version, former)).frame);
    h.tunnel(OTHER_HOST, vxlan(VNI, tcp(answers(version, sent(sub, h))).frame));
    sub.equal(endsOf(only(sub, h).frame).source, shown(FORMER_VIP[version]));
    h.reset();

    h.tap(0, vnet(), tcp(asks(version, { sourcePort: 5001 })).frame);
    sub.equal(endsOf(sent(sub, h)).destinationPort, PORT, 'it also reaches the new virtual IP');

    h.tap(1, vnet(), tcp(asks(version, { ...former, from: MAC_B, source: NEIGHBOUR[version] })).frame);
    sub.strictSame(macsOf(only(sub, h).frame), [MAC_B, ROUTER], 'another container is refused');
    h.reset();

    bind(h, 0, MAC_A, Object.values(CLIENT));
    h.tap(0, vnet(), tcp(asks(version, { ...former, sourcePort: 5002 })).frame);
    sub.strictSame([h.datagrams().length, h.drops('no-member')], [0, 2], 'and so is the restarted one');
  });

  void t.test(`IPv${version}: a refused connection to a virtual IP of 0.8.0 fails over`, async (sub) => {
    const h = upgraded(version);
    const syn = tcp(asks(version, former)).frame;
    h.tap(0, vnet(), syn);
    const first = sent(sub, h);
    h.tunnel(OTHER_HOST, vxlan(VNI, tcp(answers(version, first, { flags: RST | ACK })).frame));
    sub.equal(only(sub, h).frame[version === 4 ? 47 : 67], ACK, 'the client does not get the refusal');
    h.reset();

    h.tap(0, vnet(), syn);
    sub.not(endsOf(sent(sub, h)).destination, endsOf(first).destination);
  });
}
