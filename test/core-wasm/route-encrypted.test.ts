/** Packets from an encrypted network to an overlay network for which the core has nothing but the subnet. */
import t from 'tap';
import { SUBNETS_MAX } from '../../agent/overlay/networks/definitions/cluster-subnets.ts';
import { ip } from '../model/bytes.ts';
import { pattern, udp, vnet } from '../model/frame.ts';
import type { Harness } from '../model/harness.ts';
import { FAMILIES, NET, ROUTER, errorTo, only, router } from '../model/router.ts';

const UNKNOWN = {
  4: { subnet: '10.44.0.0', prefix: 17, last: '10.44.127.255', beyond: '10.44.128.0' },
  6: { subnet: 'fd44::', prefix: 80, last: 'fd44::ffff:ffff:ffff', beyond: 'fd44::1:0:0:0' },
} as const;

for (const family of FAMILIES) {
  const { version, own } = family;
  const { subnet, prefix, last, beyond } = UNKNOWN[version];
  const send = (h: Harness, destination: string): void => {
    h.reset();
    h.tap(0, vnet(), udp({ version, to: ROUTER, source: own, destination, payload: pattern(20) }).frame);
  };

  void t.test(
    `IPv${version}: only traffic from an encrypted network to the subnet is refused`,
    async (sub) => {
      for (const flags of [['GATEWAY_EGRESS'], ['GATEWAY_EGRESS', 'GATEWAY_ROUTED']]) {
        const h = router({ flags });
        const leaves = (destination: string): boolean => {
          send(h, destination);
          return only(sub, h).port === h.constant('HOST_PORT');
        };
        const put = (): boolean => h.command('SUBNET_PUT', { a: 3, b: prefix, ip: ip(subnet) });
        sub.ok(put());
        sub.ok(leaves(last), 'an unencrypted network is not affected');
        h.encryptedNetwork(NET, 7);
        send(h, last);
        sub.equal(h.drops('not-routed'), 1);
        sub.same(errorTo(sub, h, 0, family), family.prohibited);
        sub.equal(h.messages().length, 0);
        sub.ok(leaves(beyond), 'other addresses keep their outbound access');
        sub.notOk(leaves(last));
        h.command('SUBNET_DEL', { a: 3 });
        sub.ok(leaves(last), 'a deletion applies to the next packet');
        put();
        sub.notOk(leaves(last), 'an addition applies to the next packet');
      }
    },
  );
}

void t.test('rows out of range are refused', async (sub) => {
  const h = router();
  sub.equal(h.constant('SUBNET_MAX'), SUBNETS_MAX);
  sub.ok(h.command('SUBNET_PUT', { a: SUBNETS_MAX - 1, b: 32, ip: ip('10.0.0.1') }));
  sub.notOk(h.command('SUBNET_PUT', { a: SUBNETS_MAX, b: 8, ip: ip('10.0.0.0') }));
  sub.notOk(h.command('SUBNET_PUT', { a: 0, b: 33, ip: ip('10.0.0.0') }));
  sub.notOk(h.command('SUBNET_PUT', { a: 0, b: 129, ip: ip('fd00::') }));
  sub.notOk(h.command('SUBNET_DEL', { a: SUBNETS_MAX }));
});
