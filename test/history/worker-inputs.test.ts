/**
 * A worker whose own refusals are switched off sends each input that it may not write, and nothing changes
 * on the administrator. The same input from an administrator is the control, and does change something.
 */
import t from 'tap';
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { removalApi } from '../../agent/overlay/removal/api.ts';
import { encodeText, fromHex } from '../../proto/bytes.ts';
import { reserveSubnets } from '../../proto/networks/reserved-subnets.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import { ignoreOwnRole } from '../lax-worker.ts';
import type { Daemon, Host } from './host.ts';
import { Operator } from './operator.ts';
import { current } from './process.ts';
import { join } from './steps.ts';

type Input = (sender: Daemon, scene: { readonly tokenId: string }) => unknown;

const MAC = fromHex('020000000099');
const vniOf = ({ networks }: Daemon, name: string): number => networks.open.definitions.find(name)!.vni;

function announceEndpoint(sender: Daemon, network: string, ports: object[] = []): void {
  const [now, vni] = [current.monotonicMs(), vniOf(sender, network)];
  const value = { mobility: 0, flags: 0, name: 'forged', ips: [], claims: [], ports: ports as never };
  sender.state.put(now, 0, TABLE.interest, interestKey(vni), encodeInterest());
  sender.state.put(now, vni, TABLE.endpoint, MAC, encodeEndpoint(value));
  for (const table of [TABLE.aliases, TABLE.policyNames]) sender.state.put(now, vni, table, MAC, MAC);
}

const rawRecord =
  (table: (typeof TABLE)[keyof typeof TABLE]): Input =>
  ({ state }) =>
    state.put(current.monotonicMs(), 0, table, encodeText('forged'), MAC);

const INPUTS: Record<string, Input> = {
  'an attachment, an endpoint and names in another network': (sender) => announceEndpoint(sender, 'blue'),
  'a port of an endpoint': (sender) =>
    announceEndpoint(sender, 'red', [{ protocol: 6, hostPort: 22, port: 22, count: 1 }]),
  'a request for addresses in another network': (sender) => {
    current.machine.namespaces.add('/run/netns/x');
    const request = {
      runtime: 'test',
      network: 'blue',
      container: 'x',
      interface: 'eth0',
      netns: '/run/netns/x',
    };
    return sender.api(attachmentsApi.add, { ...request, ips: ['10.61.0.200'] });
  },
  'a new network': (sender) => sender.api(networksApi.create, { name: 'green' }),
  'a policy mode': (sender) => sender.api(networksApi.update, { policy: 'deny' }, 'red'),
  'the removal of a network': ({ networks }) => networks.open.definitions.removal.remove('blue', true),
  'stored rules': ({ ruleCommands }) =>
    ruleCommands.apply('red', { entries: [{ name: 'db', allow: ['host:1'] }] }),
  'a service port': rawRecord(TABLE.service),
  'a claim on an address': rawRecord(TABLE.ipClaim),
  'a gossip key as a record': rawRecord(TABLE.keyring),
  'a removal record': rawRecord(TABLE.removal),
  'reserved subnets': ({ state }) => reserveSubnets(current.monotonicMs(), state, ['10.0.0.0/8']),
  'an invitation': (sender) => sender.api(clusterApi.invite, {}),
  'the secret of a reusable token': (sender) =>
    sender.api(clusterApi.invite, { reusable: true, ttlSeconds: 900 }),
  'the cancellation of a token': (sender, { tokenId }) => sender.api(clusterApi.cancel, undefined, tokenId),
  'a promotion': (sender) => sender.api(clusterApi.setRole, { name: 'p', role: 'admin' }),
  'a wider list': (sender) =>
    sender.api(clusterApi.setRole, { name: 'p', role: 'worker', allowedNetworks: ['*'] }),
  'a demotion': (sender) => sender.api(clusterApi.setRole, { name: 'a', role: 'worker', force: true }),
  'a revocation and its notice': (sender) => sender.api(identityApi.revoke, { node: 'a' }),
  'the removal of a host': (sender) => sender.api(removalApi.remove, { name: 'p' }),
};

/** Everything that the inputs aim at. */
function stateOf(daemon: Daemon): string {
  const { cluster, state, networks, rules, forwarding, identities } = daemon;
  const { definitions } = networks.open;
  const tables = [
    TABLE.service,
    TABLE.ipClaim,
    TABLE.keyring,
    TABLE.removal,
    TABLE.aliases,
    TABLE.policyNames,
  ];
  const blue = definitions.find('blue')?.vni ?? 0;
  return JSON.stringify([
    [...cluster.node.members().values()],
    cluster.node.invitations(),
    [state.revocations.list().length, identities.revokedSelf()],
    [definitions.all(), definitions.reservedSubnets(), rules.get('red')?.entries],
    [0, blue].flatMap((scope) =>
      tables.map((table) => [...state.records(scope, table)].filter(({ owner }) => owner === 'm').length),
    ),
    [...forwarding.reconciler.view.winners(blue)].filter(({ owner }) => owner === 'm').length,
    [...forwarding.reconciler.view.winners(vniOf(daemon, 'red'))].flatMap(({ ports }) => ports ?? []),
    state.interested(blue).includes('m'),
  ]);
}

/** The administrator "a" with a container on each network, the worker "p", and the sender "m". */
async function scene(test: Test, isWorker: boolean) {
  const operator = new Operator(test);
  const a = await operator.add('a');
  const add = async (name: string, worker: boolean): Promise<Host> => {
    const { token } = await operator.ask(
      a,
      clusterApi.invite,
      worker ? { worker, allowedNetworks: ['red'] } : {},
    );
    const host = operator.machine(name);
    await join(operator.world, host, token);
    return host;
  };
  for (const [i, name] of ['red', 'blue'].entries()) {
    await operator.ask(a, networksApi.create, {
      name,
      subnets: [`10.6${i}.0.0/24`],
      labels: { 'overlayd.policy': 'off' },
    });
    a.machine.namespaces.add(`/run/netns/${name}`);
    await operator.ask(a, attachmentsApi.add, {
      runtime: 'test',
      network: name,
      container: name,
      interface: 'eth0',
      netns: `/run/netns/${name}`,
    });
  }
  await add('p', true);
  const sender = await add('m', isWorker);
  const { id: tokenId } = await operator.ask(a, clusterApi.invite, {});
  await operator.wait(5);
  ignoreOwnRole('m', sender.daemon!.state.identities);
  return { operator, a, sender, tokenId };
}

async function changes(test: Test, isWorker: boolean, input: Input): Promise<boolean> {
  const { operator, a, sender, tokenId } = await scene(test, isWorker);
  const before = await operator.on(a, stateOf);
  const result = await operator.world.command(sender, (daemon) => input(daemon, { tokenId }));
  test.not((result as { code?: string } | undefined)?.code, 'OVL_NOT_ADMIN', 'the sender does not refuse');
  await operator.wait(2);
  await operator.on(sender, ({ cluster }) => cluster.node.sync(current.monotonicMs(), { name: 'a' }));
  await operator.wait(8);
  return (await operator.on(a, stateOf)) !== before;
}

for (const [title, input] of Object.entries(INPUTS))
  await t.test(`${title} counts only from an administrator`, async (test) => {
    test.same([await changes(test, true, input), await changes(test, false, input)], [false, true]);
  });
