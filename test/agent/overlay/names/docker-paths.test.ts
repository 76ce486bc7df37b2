/** Which queries of a Docker container the host forwards. test/docker/egress-hosts has the main cases. */
import tap from 'tap';
import { DockerPaths } from '../../../../agent/overlay/names/docker-paths.ts';
import type { DockerPathsOptions } from '../../../../agent/overlay/names/docker-paths.ts';
import type { Container } from '../../../../agent/overlay/endpoints/endpoint.ts';
import { builtInSetOf, compilePolicy } from '../../../../proto/policy/compile.ts';
import { classMembers } from '../../../../proto/policy/classes.ts';
import { query } from '../../../proto/names/dns-messages.ts';

const [PROVIDER, OTHER, ROUTER] = ['198.51.100.53', '203.0.113.53', '192.168.1.1'];
const NETWORK = { id: 'blue', name: 'blue', vni: 1, mode: 'labels', subnets: [], gateways: [] } as const;

interface Scene {
  readonly allowOut?: string;
  readonly egressVia?: string;
  readonly resolvConf?: string;
  readonly daemonJson?: readonly string[];
  readonly dnsServers?: readonly string[];
}

function leavesFromHost(scene: Scene): boolean {
  const { allowOut, egressVia = 'none', resolvConf = PROVIDER, daemonJson = [], dnsServers } = scene;
  const compiled = compilePolicy({ names: {}, allowOut }, { network: NETWORK, reached: [NETWORK] });
  const network = { id: 'blue', labels: { 'overlayd.egress-via': egressVia } };
  const facts = { reached: [], gateways: [], hosts: [], lans: [] };
  const paths = new DockerPaths({
    policy: { members: (key: string) => classMembers(builtInSetOf(key)!.kind as 'internet', facts) },
    endpointsIn: () => [{ ...compiled, network, mode: 'labels' }],
    hasOutboundAccess: () => true,
    dockerServers: { of: () => daemonJson },
    hostServers: { current: () => [resolvConf], all: () => [resolvConf, PROVIDER] },
  } as unknown as DockerPathsOptions);

  const container = { dnsServers } as Container;
  return paths.leavesFromHost({ netns: '', container }, query('example.org', 'A'), () => []);
}

void tap.test("a container keeps Docker's path where that works", async (t) => {
  t.notOk(leavesFromHost({}));
  t.notOk(leavesFromHost({ allowOut: 'internet:443, outside:53/udp' }));
  t.notOk(leavesFromHost({ allowOut: 'internet' }));
  t.notOk(leavesFromHost({ allowOut: 'internet:443', egressVia: 'internet@b', resolvConf: '127.0.0.53' }));
});

void tap.test('the host asks a server that the outbound list lacks', async (t) => {
  t.ok(leavesFromHost({ allowOut: 'internet', resolvConf: ROUTER }));
  t.ok(leavesFromHost({ allowOut: 'internet', resolvConf: '168.63.129.16' }), "Azure's resolver");
  t.ok(leavesFromHost({ allowOut: '192.0.2.7:443' }));
});

void tap.test('with egress hosts, the host asks only its own servers', async (t) => {
  const egressVia = 'internet@b+192.168.1.0/24@b';
  t.ok(leavesFromHost({ egressVia, resolvConf: ROUTER }), "the host's own router");
  t.ok(leavesFromHost({ egressVia, daemonJson: [OTHER] }));
  t.ok(leavesFromHost({ egressVia, resolvConf: '127.0.0.53', dnsServers: [PROVIDER] }), 'behind the stub');

  t.notOk(leavesFromHost({ egressVia, dnsServers: [OTHER] }));
  t.notOk(leavesFromHost({ egressVia, daemonJson: [ROUTER] }));
  t.notOk(leavesFromHost({ egressVia, resolvConf: ROUTER, dnsServers: [ROUTER] }), 'a named prefix wins');
});
