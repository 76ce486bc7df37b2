/** The gateway's own addresses: who asks for them gets an answer, and nobody else may have them. */
import t from 'tap';
import { ip, mac, read16, read32 } from '../../model/bytes.ts';
import { BROADCAST, MAC_A, MAC_B, arp, icmp, ndp, pattern, udp, vnet } from '../../model/frame.ts';
import {
  FAMILIES,
  NET,
  ROUTER,
  ROUTER_LINK_LOCAL,
  isSummed,
  macsOf,
  only,
  router,
} from '../../model/router.ts';

const GROUP = '33:33:ff:00:00:01';
const ALL_NODES = '33:33:00:00:00:01';
const REMOTE = '02:00:00:00:00:77';
const SIX = 'fd42::1';
const FOUR = '10.42.0.1';

void t.test('ARP for the gateway is answered, whoever is asked', async (sub) => {
  for (const to of [BROADCAST, ROUTER]) {
    const h = router();
    h.tap(0, vnet(), arp({ to, from: MAC_A, operation: 1, senderIp: '10.42.0.2', targetIp: FOUR }));
    const { frame } = only(sub, h);
    sub.same(macsOf(frame), [MAC_A, ROUTER]);
    sub.equal(read16(frame, 20), 2, 'a reply');
    sub.equal(h.counter('answered'), 1);
  }
});

void t.test('solicitations for its IPv6 addresses are answered by a router', async (sub) => {
  for (const target of [SIX, ROUTER_LINK_LOCAL]) {
    for (const [to, destination] of [
      [GROUP, 'ff02::1:ff00:1'],
      [ROUTER, target],
    ] as const) {
      for (const option of [MAC_A, undefined]) {
        const h = router();
        const question = { to, source: 'fd42::2', destination, type: 135 as const, target };
        h.tap(0, vnet(), ndp(option === undefined ? question : { ...question, option }));
        const { port, frame } = only(sub, h);
        sub.same([port, ...macsOf(frame)], [0, MAC_A, ROUTER]);
        sub.same([frame[54], frame[58]], [136, 0xe0], 'a router, asked, to be believed');
        sub.same(frame.subarray(62, 78), ip(target));
        sub.same(frame.subarray(80, 86), mac(ROUTER));
        isSummed(sub, frame);
      }
    }
  }
});

void t.test('who would take a reserved address hears that it is taken', async (sub) => {
  const h = router();
  h.port(4, NET);
  for (const target of [SIX, ROUTER_LINK_LOCAL]) {
    h.reset();
    h.tap(4, vnet(), ndp({ to: GROUP, source: '::', destination: 'ff02::1:ff00:1', type: 135, target }));
    const { frame } = only(sub, h);
    sub.same(macsOf(frame), [ALL_NODES, ROUTER]);
    sub.equal(read32(frame, 58) >>> 30, 2, 'a router, not asked by anybody');
    isSummed(sub, frame);
  }
  h.reset();
  h.tap(4, vnet(), arp({ to: BROADCAST, from: MAC_B, operation: 1, senderIp: '0.0.0.0', targetIp: FOUR }));
  sub.equal(read16(only(sub, h).frame, 20), 2);
});

void t.test('the gateway answers echo, with sums that are right', async (sub) => {
  for (const { version, own, gateway, echo } of FAMILIES) {
    for (const destination of version === 4 ? [gateway] : [gateway, ROUTER_LINK_LOCAL]) {
      const h = router();
      const question = { version, to: ROUTER, source: own, destination, payload: pattern(57) };
      h.tap(0, vnet(), icmp({ ...question, type: echo[0] }));
      const { port, frame } = only(sub, h);
      sub.same([port, ...macsOf(frame)], [0, MAC_A, ROUTER]);
      sub.same(
        frame,
        icmp({ ...question, to: MAC_A, from: ROUTER, source: destination, destination: own, type: echo[1] }),
      );
    }
  }
});

void t.test('nobody sends from the MAC of gateways, or claims their addresses', async (sub) => {
  const h = router();
  h.port(4, NET);
  const to = ALL_NODES;
  const destination = 'ff02::1';
  const claims = [
    udp({ version: 4, from: ROUTER, to: MAC_A, payload: pattern(9) }).frame,
    arp({ to: BROADCAST, from: MAC_B, operation: 1, senderIp: FOUR, targetIp: FOUR }),
    arp({ to: MAC_A, from: MAC_B, operation: 2, senderIp: FOUR, targetIp: '10.42.0.2' }),
    ...[SIX, ROUTER_LINK_LOCAL].flatMap((target) => [
      ndp({ to, from: MAC_B, source: target, destination, type: 136, target, option: MAC_B }),
      ndp({ to, from: MAC_B, source: 'fd42::9', destination, type: 136, target, option: REMOTE }),
      ndp({ to, from: MAC_B, source: target, destination, type: 135, target: 'fd42::2', option: MAC_B }),
      icmp({ version: 6, to, from: MAC_B, source: target, destination, type: 134, payload: pattern(8) }),
    ]),
  ];
  for (const claim of claims) h.tap(4, vnet(), claim);
  sub.equal(h.drops('guard-gateway'), claims.length);
  sub.same(h.outs(), []);
  sub.equal(h.messages().length, 0);
});
