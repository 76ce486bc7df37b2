/** Which ports are closed to containers, for how long, and which bridges count as container bridges. */
import t from 'tap';
import { Bridges } from '../../../../agent/overlay/gateway/isolation/bridges.ts';
import { HeldPorts, clusterPorts } from '../../../../agent/overlay/gateway/isolation/cluster-ports.ts';
import { CAPABILITY, encodeMeta } from '../../../../proto/swim/meta.ts';

void t.test('the ports of members, absent hosts, seeds and static peers', async (sub) => {
  const vtep = { ip: 'fd00::2', port: 14_789 };
  const meta = encodeMeta({
    stateProtocolMin: 1,
    stateProtocolMax: 1,
    epoch: 1n,
    vtep,
    capabilities: CAPABILITY.fastPath,
    fastPathPort: 14_799,
  });
  const member = { addr: { ip: '10.0.0.2', port: 17_946 }, meta };
  const ports = clusterPorts([member], [member.addr, { ip: '10.0.0.3', port: 7946 }], {
    join: ['10.0.0.4', 'seed.example.test'].map((host) => ({ host, port: 7000 })),
    staticPeers: [{ ip: '10.0.0.5', network: 'blue', macs: [] }],
    dataPort: 4789,
    fastPathPort: 4799,
  });
  sub.same(
    [...ports],
    [
      ['10.0.0.2 17 17946', '10.0.0.2 6 17946', 'fd00::2 17 14789', 'fd00::2 17 4799', 'fd00::2 17 14799'],
      ['10.0.0.3 17 7946', '10.0.0.3 6 7946', '10.0.0.3 17 4789', '10.0.0.3 17 4799'],
      ['10.0.0.4 17 7000', '10.0.0.4 6 7000', '10.0.0.4 17 4789', '10.0.0.4 17 4799'],
      ['10.0.0.5 17 4789'],
    ].flat(),
  );
});

void t.test('a port opens five minutes after its host is gone', async (sub) => {
  const held = new HeldPorts(['inherited']);
  const at = (minutes: number, ...listed: string[]): string[] => [
    ...held.update(minutes * 60_000, new Set(listed)),
  ];
  sub.same(at(0, 'stays', 'leaves'), ['inherited', 'stays', 'leaves']);
  sub.same(at(4, 'stays'), ['inherited', 'stays', 'leaves']);
  sub.same(at(5, 'stays'), ['stays', 'leaves']);
  sub.same(at(9, 'stays'), ['stays']);
});

void t.test('container bridges', async (sub) => {
  const names = ['docker0', 'br-0123456789ab', 'shop', 'lxcbr0', 'virbr0', 'br-lan', 'later'];
  const links = names.map((name, index) => ({ index, name, kind: 'bridge', master: undefined }));
  const ports = [2, 4].map((master) => ({ index: 100 + master, name: `tap${master}`, kind: 'tun', master }));
  const bridges = new Bridges();
  const underlay = new Set(['br-lan']);
  sub.same(
    bridges.others([...links, ports[1]!], underlay),
    ['virbr0', 'br-lan'],
    'before Docker has answered',
  );
  bridges.setContainerBridges(['shop', 'br-lan'], links.slice(0, -1));
  sub.same(bridges.others([...links, ...ports], underlay), ['lxcbr0', 'virbr0', 'br-lan']);
});
