import tap from 'tap';
import { ClientFilter } from '../../../../../agent/overlay/ports/proxy/client-rules.ts';
import { classMembers } from '../../../../../proto/policy/classes.ts';
import type { PolicyRule } from '../../../../../proto/policy/rows.ts';

const [CONTAINER, AUDITED, MESH] = ['10.81.0.2', '10.81.0.4', '240.0.0.1'];
const facts = {
  reached: [{ subnets: ['10.81.0.0/16'] }],
  gateways: ['10.81.0.1'],
  hosts: ['203.0.113.1'],
  lans: [],
};

void tap.test('the proxy admits the clients that an ingress rule matches', async (t) => {
  const rules: PolicyRule[] = [
    { id: 1, peer: { set: 'internet' }, protocol: 'tcp', ports: [80, 81] },
    { id: 2, peer: { prefix: '192.168.1.0/24' } },
    { id: 3, peer: { prefix: '::/0' }, protocol: 'udp' },
    { id: 4, peer: { set: 'twice' }, protocol: 'tcp', ports: [90, 90] },
    { id: 5, peer: { set: 'unknown' } },
    { id: 6, peer: { prefix: '0.0.0.0/0' }, protocol: 'icmp' },
    { id: 7, peer: { prefix: '0.0.0.0/0' }, protocol: 'tcp', ports: [91, 91] },
  ];
  const twice = [
    { prefix: '10.0.0.7', isException: true },
    { prefix: '10.0.0.7/32' },
    { prefix: '10.0.0.8' },
  ];
  const filter = new ClientFilter({
    hidden: ['10.81.0.0/16'],
    containers: new Map([
      [CONTAINER, { ingress: rules, isAudit: false }],
      [AUDITED, { ingress: rules, isAudit: true }],
    ]),
    meshPorts: new Set([`${MESH} tcp 8080`]),
    sets: new Map([
      ['internet', classMembers('internet', facts)],
      ['twice', twice],
    ]),
  });
  const treatmentOf = (ip: string, protocol: 'tcp' | 'udp', to: string, port: number): string =>
    filter.treatmentOf({ ip, localIp: '192.0.2.1' }, protocol, { ip: to, port });
  const cases: [client: string, protocol: 'tcp' | 'udp', port: number, isAdmitted: boolean][] = [
    ['198.51.100.7', 'tcp', 81, true],
    ['2001:db8::7', 'tcp', 80, true],
    ['198.51.100.7', 'tcp', 82, false],
    ['198.51.100.7', 'udp', 80, false],
    ['203.0.113.1', 'tcp', 80, false],
    ['192.168.2.1', 'tcp', 80, false],
    ['192.168.1.1', 'udp', 9, true],
    ['fe80::1%eth0', 'udp', 9, true],
    ['fe80::1%eth0', 'tcp', 80, false],
    ['10.0.0.7', 'tcp', 90, false],
    ['10.0.0.8', 'tcp', 90, true],
    ['127.0.0.1', 'tcp', 9, true],
    ['', 'udp', 9, false],
  ];
  for (const [client, protocol, port, isAdmitted] of cases)
    t.equal(
      treatmentOf(client, protocol, CONTAINER, port) !== 'denied',
      isAdmitted,
      `${client} to ${port}/${protocol}`,
    );

  t.equal(treatmentOf('192.168.2.1', 'tcp', '10.81.0.3', 80), 'as-host', 'a network without a mode');
  t.equal(treatmentOf('192.168.1.1', 'tcp', CONTAINER, 80), 'as-host', 'a rule for the real address');
  t.equal(treatmentOf('192.168.2.1', 'tcp', CONTAINER, 91), 'as-outside', 'a rule for all addresses');
  t.equal(treatmentOf('10.81.0.9', 'tcp', CONTAINER, 80), 'as-outside', 'a container');
  t.equal(treatmentOf('192.168.2.1', 'tcp', AUDITED, 80), 'as-outside', 'audit denies nothing');
  t.equal(treatmentOf('192.168.1.1', 'tcp', MESH, 8080), 'as-outside', 'a mesh port');
  t.equal(treatmentOf('192.0.2.1', 'tcp', MESH, 8080), 'as-host', 'a program of this host');
});
