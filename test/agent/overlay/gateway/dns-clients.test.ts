import tap from 'tap';
import type { Endpoint } from '../../../../agent/overlay/endpoints/endpoint.ts';
import { repairsFor } from '../../../../agent/overlay/gateway/chains.ts';
import { dnsClients } from '../../../../agent/overlay/gateway/dns-clients.ts';
import { dnsChains } from '../../../../agent/overlay/gateway/dns-rules.ts';
import type { Link } from '../../../../agent/overlay/gateway/plan.ts';

const BLUE: Link = {
  network: 1,
  id: 'blue',
  family: 4,
  subnet: '10.88.0.0/16',
  gateway: '10.88.0.1',
  masquerade: true,
};

function endpoint(id: string, ips: readonly string[], fields: Partial<Endpoint> = {}): Endpoint {
  const attached = { netns: `/run/netns/${id}`, hasGatewayDns: true };
  return {
    id,
    runtime: 'test',
    network: 'blue',
    link: { tap: id },
    mac: '',
    ips,
    sinceMs: 0,
    ...attached,
    ...fields,
  };
}

void tap.test(
  'the clients are the attached endpoints that ask for DNS, on networks with a link',
  async (t) => {
    const endpoints = [
      endpoint('web', ['10.88.1.2', 'fd88::2'], { floating: ['10.88.9.9'] }),
      endpoint('docker', ['10.88.1.3'], { hasGatewayDns: undefined }),
      endpoint('detached', ['10.88.1.4'], { netns: undefined }),
      endpoint('overlapping', ['10.88.1.3'], { network: 'red' }),
    ];
    t.strictSame(dnsClients(endpoints, [BLUE]), [
      { endpoint: 'web', ip: '10.88.1.2', gateway: '10.88.0.1' },
      { endpoint: 'web', ip: '10.88.9.9', gateway: '10.88.0.1' },
    ]);
  },
);

void tap.test('the jumps move in front of the rules that would take the queries', async (t) => {
  const clients = dnsClients([endpoint('web', ['10.88.1.2'])], [BLUE]);
  const saved = '*filter\n:INPUT ACCEPT [0:0]\n-A INPUT -j REJECT\n-A INPUT -j OVERLAYD-DNS\nCOMMIT\n';
  const repairs = repairsFor(saved, dnsChains(clients, '169.254.77.2', { udp: 40_000, tcp: 40_001 }));
  t.match(repairs, '-I PREROUTING 1 -j OVERLAYD-DNS\n');
  t.match(repairs, '-D INPUT -j OVERLAYD-DNS\n-I INPUT 1 -j OVERLAYD-DNS\n');
});
