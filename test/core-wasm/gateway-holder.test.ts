/** A gateway address that is not reserved: the host answers for it only while no machine does. */
import t from 'tap';
import { mac } from '../model/bytes.ts';
import { BROADCAST, MAC_A, arp, ndp, pattern, udp, vnet } from '../model/frame.ts';
import { vxlan } from '../model/harness.ts';
import { FAMILIES, NET, ROUTER, macsOf, only, putGateway, router } from '../model/router.ts';

const HOLDER = '02:00:00:00:00:77';

for (const { version, own, gateway, prefix, outside } of FAMILIES) {
  const solicitation = { to: '33:33:ff:00:00:01', source: own, destination: 'ff02::1:ff00:1', option: MAC_A };
  const request =
    version === 4
      ? arp({ to: BROADCAST, from: MAC_A, operation: 1, senderIp: own, targetIp: gateway })
      : ndp({ ...solicitation, type: 135, target: gateway });
  const advertisement = { to: MAC_A, from: HOLDER, source: gateway, destination: own, option: HOLDER };
  const reply =
    version === 4
      ? arp({ to: MAC_A, from: HOLDER, operation: 2, senderIp: gateway, targetIp: own })
      : ndp({ ...advertisement, type: 136, target: gateway });
  const packetTo = (destination: string): Uint8Array =>
    udp({ version, to: ROUTER, source: own, destination, payload: pattern(20) }).frame;

  const setUp = () => {
    const h = router({ flags: ['GATEWAY_EGRESS'] });
    /** Sends a frame after some time, and says what becomes of it. */
    const send = (afterMs: number, frame: Uint8Array): string[] => {
      h.pass(afterMs);
      h.reset();
      h.tap(0, vnet(), frame);
      const local = h
        .outs()
        .map(({ port }) => (port === 0 ? 'answered' : port === h.constant('HOST_PORT') ? 'host' : ''));
      const remote = h
        .messages()
        .map(({ bytes }) => (macsOf(bytes.subarray(8))[0] === HOLDER ? 'holder' : 'asked'));
      return [...local, ...remote].filter((what) => what !== '').sort();
    };
    const holderReplies = (): void => h.tunnel('192.0.2.7', vxlan(7, reply));
    return { h, send, holderReplies };
  };

  void t.test(`IPv${version}: the host answers after a request has stayed unanswered`, async (sub) => {
    const { h, send } = setUp();
    sub.same(send(0, request), ['asked']);
    sub.same(send(250, request), ['asked'], 'a reply may still come');
    sub.same(send(750, request), ['answered']);
    putGateway(h, NET, gateway, prefix, ['GATEWAY_EGRESS']);
    sub.same(send(0, request), ['answered'], 'the same row changes nothing');
    sub.same(send(0, packetTo(outside)), ['host']);
    sub.same(send(2_000, packetTo(outside)), ['asked', 'host'], 'it keeps looking for a router');
    sub.same(send(1_000, packetTo(outside)), ['host']);
    sub.equal(h.imbalance(), 0);
  });

  void t.test(
    `IPv${version}: a machine that is in no table holds the address while it replies`,
    async (sub) => {
      const { h, send, holderReplies } = setUp();
      h.fdb(NET, mac(HOLDER), 7);
      send(0, request);
      sub.same(send(1_000, request), ['answered']);
      for (let round = 0; round < 5; round++) {
        holderReplies();
        sub.same(send(1_000, packetTo(outside)), ['asked', 'holder']);
      }
      sub.same(send(1_000, request), ['asked'], 'one lost reply is not enough');
      sub.same(send(1_000, request), ['asked']);
      sub.same(send(1_000, request), ['answered']);
      sub.same(send(0, packetTo(outside)), ['host']);
      sub.equal(h.imbalance(), 0);
    },
  );

  void t.test(`IPv${version}: packets for the gateway address go to the host`, async (sub) => {
    const h = router();
    const frame = packetTo(gateway);
    h.tap(0, vnet(), frame);
    const out = only(sub, h);
    sub.equal(out.port, h.constant('HOST_PORT'));
    sub.same(out.frame.subarray(12), frame.subarray(12));
  });
}
