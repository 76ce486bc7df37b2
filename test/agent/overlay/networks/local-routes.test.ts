import t from 'tap';
import { localRoutes } from '../../../../agent/overlay/networks/local-routes.ts';
import { routeOverlaps } from '../../../../agent/overlay/networks/route-overlaps.ts';

const IPV4 = [
  'Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT',
  'eth0\t00000000\tFE4D4D0A\t0003\t0\t0\t0\t00000000\t0\t0\t0',
  'eth0\t00004D0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0',
  'wg0\t000011AC\tFE4D4D0A\t0003\t0\t0\t0\t0000FFFF\t0\t0\t0',
  'nonsense',
  '',
].join('\n');

function ipv6Line(destination: string, length: string, flags: string, device: string): string {
  const none = '0'.repeat(32);
  return `${destination} ${length} ${none} 00 ${none} 00000100 00000001 00000000 ${flags} ${device.padStart(8)}`;
}

const IPV6 = [
  ipv6Line('fd000007000000000000000000000000', '40', '00000001', 'eth0'),
  ipv6Line('fd000008000000000000000000000000', '30', '00000003', 'wg0'),
  ipv6Line('fd000007000000000000000000000005', '80', '80200001', 'eth0'),
  ipv6Line('fe800000000000000000000000000000', '40', '00000001', 'eth0'),
  ipv6Line('ff000000000000000000000000000000', '08', '00000001', 'eth0'),
  ipv6Line('00000000000000000000000000000000', '00', '00000003', 'eth0'),
  '',
].join('\n');

void t.test('routes of this host, both families', async (test) => {
  test.same(
    localRoutes((path) => (path.includes('ipv6') ? IPV6 : IPV4)),
    [
      { cidr: '10.77.0.0/24', device: 'eth0', isConnected: true },
      { cidr: '172.17.0.0/16', device: 'wg0', isConnected: false },
      { cidr: 'fd00:7::/64', device: 'eth0', isConnected: true },
      { cidr: 'fd00:8::/48', device: 'wg0', isConnected: false },
    ],
  );
  test.same(
    localRoutes(() => {
      throw new Error('no /proc');
    }),
    [],
  );
});

void t.test('a network in the addresses of the LAN is named, with the interface and a cure', async (test) => {
  const routes = localRoutes((path) => (path.includes('ipv6') ? IPV6 : IPV4));
  const overlapsOf = (subnet: string, subnet6?: string): unknown[] =>
    routeOverlaps({ name: 'blue', subnet, subnet6 }, routes, () => []).map(({ message, isCertain }) => [
      /through (\w+): .* cannot reach (\S+) there/.exec(message)?.slice(1).join(' '),
      isCertain,
    ]);
  test.same(overlapsOf('10.78.0.0/16'), []);
  test.match(routeOverlaps({ name: 'blue', subnet: '8.8.8.0/24', subnet6: '2a00::/64' }, routes), [
    { message: /^subnet 8\.8\.8\.0\/24 of network "blue" contains public addresses/ },
    { message: /^subnet 2a00::\/64 / },
  ]);
  test.same(overlapsOf('10.0.0.0/8'), [['eth0 10.77.0.0/24', true]], 'the LAN is inside');
  test.same(overlapsOf('10.77.0.128/25'), [['eth0 10.77.0.128/25', true]], 'inside the LAN');
  test.same(overlapsOf('172.17.3.0/24'), [['wg0 172.17.3.0/24', false]], 'a wide route may be unused there');
  test.same(overlapsOf('10.77.0.0/24', 'fd00:8::/64'), [
    ['eth0 10.77.0.0/24', true],
    ['wg0 fd00:8::/64', false],
  ]);
});

void t.test('the way of this host to the network itself is no overlap', async (test) => {
  const network = { name: 'blue', subnet: '10.1.0.0/16', tap: 'tap0' };
  const overlapsBy = (device: string): number =>
    routeOverlaps(network, [{ cidr: '10.1.0.0/16', device, isConnected: true }], (tap) =>
      tap === 'tap0' ? ['br0'] : [],
    ).length;
  test.same(['tap0', 'br0', '*', 'eth0'].map(overlapsBy), [0, 0, 0, 1]);
});
