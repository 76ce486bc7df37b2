/** Every command that changes the state of a cluster, in an order in which one cluster can run them all. */
import { createHash } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { adoptionApi } from '../../../../agent/cluster/enrolment/adoption-api.ts';
import { clusterApi } from '../../../../agent/cluster/enrolment/api.ts';
import { identityApi } from '../../../../agent/cluster/identity/api.ts';
import { keyringApi } from '../../../../agent/cluster/keyring/api.ts';
import { definitionsApi } from '../../../../agent/commands/networks/definitions-api.ts';
import type { Host } from '../../../../agent/clients/demo/hosts.ts';
import { storedRulesApi } from '../../../../agent/overlay/policy/api.ts';
import { rulesApi } from '../../../../agent/commands/rules/api.ts';
import { statusApi } from '../../../../agent/inspect/status/api.ts';
import { ipamApi } from '../../../../agent/overlay/ipam/api.ts';
import { networksApi } from '../../../../agent/overlay/networks/commands/api.ts';
import { portsApi } from '../../../../agent/overlay/ports/api.ts';
import { removalApi } from '../../../../agent/overlay/removal/api.ts';
import { servicesApi } from '../../../../agent/overlay/services/api.ts';
import type { Service } from '../../../../agent/overlay/services/schemas.ts';
import type { ApiClient } from '../../../../agent/platform/api/client.ts';
import { parseKey } from '../../../../agent/platform/config/files/keyring-file.ts';
import { attachmentsApi } from '../../../../agent/runtimes/attachments/api.ts';
import { machinesApi } from '../../../../agent/runtimes/manual/api.ts';
import { parseBlock, total } from '../../../../proto/ipam/block.ts';
import { PLAIN, apiOf } from '../cluster/closed-hosts.ts';
import { DecisionBed } from './decision-faults.ts';
import type { Decision, Faults } from './decision-faults.ts';

const named = (name: string) => ({ parameters: { name } });
const not =
  (holds: Decision['holds']): Decision['holds'] =>
  async (api, bed) =>
    !(await holds(api, bed));

/** Values that one row passes to the next. */
const memories = new WeakMap<DecisionBed, Record<string, string>>();
const memoryOf = (bed: DecisionBed): Record<string, string> =>
  memories.get(bed) ?? memories.set(bed, {}).get(bed)!;

async function tokenOf(api: ApiClient, replace?: string): Promise<string> {
  return (await api.ask(clusterApi.invite, { body: { replace } })).token;
}

async function addHost(bed: DecisionBed, ...args: string[]) {
  const isClosed = (await apiOf(bed.subject).ask(clusterApi.show)).access === 'closed';
  return bed.add(
    ...args,
    '--join',
    isClosed ? await tokenOf(apiOf(bed.others[0] ?? bed.subject)) : bed.host.ipv4,
  );
}

async function addWitnesses(bed: DecisionBed): Promise<void> {
  for (let added = 0; added < 2; added++) bed.others.push(await addHost(bed));
}

async function ownersOf(api: ApiClient, network: string): Promise<string> {
  return (await api.ask(ipamApi.ranges, named(network))).ranges.map(({ host }) => host).join();
}

/** Adds a host with a range in a new network of the subject, and kills it. */
async function addVictim(bed: DecisionBed, network: string): Promise<void> {
  // The longest name does not fit into the key of a record.
  memoryOf(bed)['victim'] = network.padEnd(128, 'x');
  const victim = await addHost(bed, '--node-name', victimOf(bed));
  await apiOf(bed.subject).ask(networksApi.create, { body: { name: network } });
  await bed.eventually('the victim has a range', () =>
    apiOf(victim).ask(ipamApi.dockerRange, { ...named(network), body: {} }),
  );
  for (const daemon of [bed.subject, ...bed.others])
    await bed.eventually('its range is known', async () => {
      const { ranges } = await apiOf(daemon).ask(ipamApi.ranges, named(network));
      const areOwners = ['h1', victimOf(bed)].every((name) => ranges.some(({ host }) => host === name));
      return areOwners && ranges.every(({ moving }) => moving.length === 0);
    });
  await victim.stop('SIGKILL');
}

const victimOf = (bed: DecisionBed): string => memoryOf(bed)['victim']!;

const victimIs =
  (state: 'revoked' | 'forgotten'): Decision['holds'] =>
  async (api, bed) =>
    (await api.ask(identityApi.list)).some(
      ({ name, revoked }) => name === victimOf(bed) && revoked?.as === state,
    );

/** The other hosts own the whole /20. In a closed cluster, standbys have a part of it. */
const victimIsFreed =
  (network: string): Decision['holds'] =>
  async (api, bed) => {
    const { ranges } = await api.ask(ipamApi.ranges, named(network));
    const cidrs = ranges.flatMap((each) => (each.host === victimOf(bed) ? [] : each.cidrs));
    return total(cidrs.map((cidr) => parseBlock(cidr)!.block)) === 4_096n;
  };

const undoRevoke: Decision = {
  command: 'revoke --undo',
  route: identityApi.revoke,
  run: (api, bed) => api.ask(identityApi.revoke, { body: { node: victimOf(bed), undo: true } }),
  holds: not(victimIs('revoked')),
};

/** Closed clusters and the others store revocations in different files. */
const REVOCATIONS: readonly Decision[] = [
  {
    command: 'revoke',
    route: identityApi.revoke,
    prepare: (bed) => addVictim(bed, 'removed'),
    run: (api, bed) => api.ask(identityApi.revoke, { body: { node: victimOf(bed) } }),
    holds: victimIs('revoked'),
  },
  undoRevoke,
  {
    command: 'peers rm',
    route: removalApi.remove,
    run: (api, bed) => api.ask(removalApi.remove, { body: { name: victimOf(bed) } }),
    holds: async (api, bed) => (await victimIs('revoked')(api, bed)) && victimIsFreed('removed')(api, bed),
  },
  {
    command: 'identities forget',
    route: identityApi.forget,
    run: (api, bed) => api.ask(identityApi.forget, { body: { name: victimOf(bed) } }),
    holds: victimIs('forgotten'),
  },
];

const isClosed: Decision['holds'] = async (api) => (await api.ask(clusterApi.show)).id !== undefined;

const invitationIs =
  (state: string): Decision['holds'] =>
  async (api, bed) =>
    (await api.ask(clusterApi.invitations)).some(
      (each) => each.id === memoryOf(bed)['id'] && each.state === state,
    );

/** Adds a host with the other role first. */
const roleChange = (name: string, role: 'admin' | 'worker'): Decision => ({
  command: role === 'worker' ? 'peers demote' : 'peers promote',
  route: clusterApi.setRole,
  prepare: async (bed) => {
    const body = { worker: role === 'admin' };
    const { token } = await apiOf(bed.others[0]!).ask(clusterApi.invite, { body });
    await bed.add('--node-name', name, '--join', token);
    await bed.eventually('the subject knows the host', async () => roleOf(apiOf(bed.subject), name));
  },
  run: (api) => api.ask(clusterApi.setRole, { body: { name, role } }),
  holds: async (api) => (await roleOf(api, name)) === role,
});

async function roleOf(api: ApiClient, host: string): Promise<string | undefined> {
  return (await api.ask(statusApi.peers)).find(({ name }) => name === host)?.role;
}

export const MEMBERSHIP: readonly Decision[] = [
  {
    command: 'init',
    route: clusterApi.init,
    run: (api) => api.ask(clusterApi.init, { body: {} }),
    holds: isClosed,
    isLocal: true,
  },
  {
    command: 'invite',
    route: clusterApi.invite,
    prepare: async (bed) => {
      await addWitnesses(bed);
      await bed.eventually('the subject has the date of the majority', async () => {
        const { expires } = await apiOf(bed.subject).ask(clusterApi.invite, { body: {} });
        return Math.abs(Date.parse(expires) - Date.now()) < 24 * 3_600_000;
      });
    },
    run: async (api, bed) => (memoryOf(bed)['id'] = (await api.ask(clusterApi.invite, { body: {} })).id),
    holds: invitationIs('open'),
  },
  {
    command: 'invite rm',
    route: clusterApi.cancel,
    run: (api, bed) => api.ask(clusterApi.cancel, { parameters: { id: memoryOf(bed)['id']! } }),
    holds: invitationIs('cancelled'),
  },
  ...REVOCATIONS,
  {
    command: 'leave --forget',
    route: clusterApi.forget,
    run: (api) => api.ask(clusterApi.forget),
    holds: not(isClosed),
    needsPeers: true,
    isLocal: true,
  },
  {
    command: 'join',
    route: clusterApi.join,
    prepare: async (bed) => {
      const memory = memoryOf(bed);
      memory['token'] = await tokenOf(apiOf(bed.others[0]!), 'h1');
      const identities = await apiOf(bed.subject).ask(identityApi.list);
      memory['key'] = identities.find(({ known }) => known === 'self')!.key;
    },
    run: (api, bed) => api.ask(clusterApi.join, { body: { token: memoryOf(bed)['token']! } }),
    holds: async (api, bed) =>
      (await api.ask(identityApi.list)).some(
        ({ key, invitedBy }) => key === memoryOf(bed)['key'] && invitedBy === 'h2',
      ),
    needsPeers: true,
  },
  roleChange('server', 'worker'),
  roleChange('instance', 'admin'),
];

const keyOf = (seed: string): string => createHash('sha256').update(seed).digest('base64');
const [FIRST_KEY, SECOND_KEY] = [keyOf('first'), keyOf('second')];
const fingerprintOf = (key: string): string => parseKey(key, 'the key').fingerprint;

const keyIs =
  (key: string, ...states: string[]): Decision['holds'] =>
  async (api) =>
    (await api.ask(keyringApi.list)).some(
      ({ fingerprint, state }) => fingerprint === fingerprintOf(key) && states.includes(state),
    );

export const KEYRING: readonly Decision[] = [
  {
    command: 'keyring add',
    route: keyringApi.add,
    prepare: addWitnesses,
    run: (api) => api.ask(keyringApi.add, { body: { key: SECOND_KEY } }),
    holds: keyIs(SECOND_KEY, 'held'),
  },
  {
    command: 'keyring use',
    route: keyringApi.use,
    run: (api) => api.ask(keyringApi.use, { body: { fingerprint: fingerprintOf(SECOND_KEY) } }),
    holds: keyIs(SECOND_KEY, 'primary'),
  },
  {
    command: 'keyring remove',
    route: keyringApi.remove,
    run: (api) => api.ask(keyringApi.remove, { body: { fingerprint: fingerprintOf(FIRST_KEY) } }),
    holds: not(keyIs(FIRST_KEY, 'held', 'primary')),
  },
  ...REVOCATIONS,
  {
    command: 'init --adopt',
    route: adoptionApi.start,
    prepare: (bed) =>
      bed.eventually('all hosts are ready', async () => {
        const { hosts } = await apiOf(bed.subject).ask(adoptionApi.show);
        return hosts.filter(({ state }) => state === 'ready').length === 3;
      }),
    run: async (api) => {
      const all = (await api.ask(adoptionApi.show)).hosts;
      const hosts = all.flatMap(({ name, fingerprint, state }) =>
        state === 'ready' ? { name, fingerprint: fingerprint! } : [],
      );
      const without = all.flatMap(({ name, state }) => (state === 'ready' ? [] : name));
      await api.ask(adoptionApi.start, { body: { hosts, without } });
    },
    holds: async (api) =>
      (await api.ask(adoptionApi.show)).hosts.filter(({ state }) => state === 'closed').length === 3,
  },
];

const hasNetwork: Decision['holds'] = async (api) =>
  (await api.ask(networksApi.list)).some(({ name }) => name === 'blue');

const hasRules: Decision['holds'] = async (api) =>
  (await api.ask(storedRulesApi.show, named('blue'))).entries.length > 0;

const isAttached: Decision['holds'] = async (api) =>
  (await api.ask(networksApi.show, named('blue'))).uses?.some(({ attached }) => attached) === true;

const serviceHas =
  (name: string, has: (service: Service) => boolean = () => true): Decision['holds'] =>
  async (api) =>
    (await api.ask(servicesApi.list)).some((service) => service.name === name && has(service));

const isPublished = serviceHas('web', ({ ports = [] }) => ports.length > 0);
const isDraining = serviceHas('web', ({ members }) => members[0]?.state === 'draining');
const PORTS = { ...named('web'), body: { ports: [{ protocol: 'tcp' as const, hostPort: 8080, port: 80 }] } };
const MANY_PORTS = { body: { services: [{ network: 'blue', name: 'web', ports: PORTS.body.ports }] } };
const MACHINE = { ...named('legacy'), body: { address: '10.42.1.2' } };

/** Stored rules need a policy mode. */
const BLUE = { name: 'blue', labels: { 'overlayd.policy': 'off' } };

export const NETWORKS: readonly Decision[] = [
  {
    command: 'networks create',
    route: networksApi.create,
    prepare: addWitnesses,
    run: (api) => api.ask(networksApi.create, { body: BLUE }),
    holds: hasNetwork,
  },
  {
    command: 'networks update',
    route: networksApi.update,
    run: (api) => api.ask(networksApi.update, { ...named('blue'), body: { mesh: true } }),
    holds: async (api) => (await api.ask(networksApi.show, named('blue'))).mesh === true,
  },
  {
    command: 'networks update with several names',
    route: networksApi.updateSeveral,
    run: (api) =>
      api.ask(networksApi.updateSeveral, { body: { networks: ['blue'], update: { routed: true } } }),
    holds: async (api) => (await api.ask(networksApi.show, named('blue'))).routed === true,
  },
  {
    command: 'policy apply',
    route: rulesApi.apply,
    run: (api) =>
      api.ask(rulesApi.apply, { ...named('blue'), body: { entries: [{ name: 'db', allow: ['api:5432'] }] } }),
    holds: hasRules,
  },
  {
    command: 'policy rm',
    route: rulesApi.remove,
    run: (api) => api.ask(rulesApi.remove, named('blue')),
    holds: not(hasRules),
  },
  {
    command: 'networks docker-range',
    route: ipamApi.dockerRange,
    prepare: (bed) =>
      bed.eventually('the pool exists', async () =>
        (await ownersOf(apiOf(bed.subject), 'blue')).includes('h1'),
      ),
    run: (api) => api.ask(ipamApi.dockerRange, { ...named('blue'), body: {} }),
    holds: async (api) =>
      (await api.ask(ipamApi.ranges, named('blue'))).ranges.some(({ docker }) => docker.length > 0),
  },
  {
    command: 'networks attach',
    route: networksApi.attach,
    run: (api) => api.ask(networksApi.attach, { ...named('blue'), body: {} }),
    holds: isAttached,
  },
  {
    command: 'networks detach',
    route: networksApi.detach,
    run: (api) => api.ask(networksApi.detach, { ...named('blue'), body: {} }),
    holds: not(isAttached),
  },
  {
    command: 'attach',
    route: attachmentsApi.add,
    prepare: async (bed) => (memoryOf(bed)['netns'] = `/run/netns/${bed.testbed.addNamespace('web')}`),
    run: async (api, bed) => {
      const request = { runtime: 'test', network: 'blue', container: 'web', interface: 'eth0', name: 'web' };
      const body = { ...request, netns: memoryOf(bed)['netns']! };
      memoryOf(bed)['id'] = (await api.ask(attachmentsApi.add, { body })).id;
    },
    holds: serviceHas('web'),
  },
  {
    command: 'a change of an attachment',
    route: attachmentsApi.describe,
    run: (api, bed) =>
      api.ask(attachmentsApi.describe, {
        parameters: { id: memoryOf(bed)['id']! },
        body: { aliases: ['shop'] },
      }),
    holds: serviceHas('shop'),
  },
  {
    command: 'services publish',
    route: portsApi.publish,
    run: (api) => api.ask(portsApi.publish, PORTS),
    holds: isPublished,
  },
  {
    command: 'services unpublish',
    route: portsApi.unpublish,
    run: (api) => api.ask(portsApi.unpublish, PORTS),
    holds: not(isPublished),
  },
  {
    command: 'the new ports of apply',
    route: portsApi.publishMany,
    run: (api) => api.ask(portsApi.publishMany, MANY_PORTS),
    holds: isPublished,
  },
  {
    command: 'the closed ports of apply',
    route: portsApi.unpublishMany,
    run: (api) => api.ask(portsApi.unpublishMany, MANY_PORTS),
    holds: not(isPublished),
  },
  {
    command: 'services drain',
    route: servicesApi.drain,
    run: (api) => api.ask(servicesApi.drain, { body: { containers: ['web'] } }),
    holds: isDraining,
  },
  {
    command: 'services drain --undo',
    route: servicesApi.resume,
    run: (api) => api.ask(servicesApi.resume, { body: { containers: ['web'] } }),
    holds: not(isDraining),
  },
  {
    command: 'detach',
    route: attachmentsApi.remove,
    run: (api, bed) => api.ask(attachmentsApi.remove, { parameters: { id: memoryOf(bed)['id']! } }),
    holds: not(serviceHas('web')),
  },
  {
    command: 'services join',
    route: machinesApi.join,
    prepare: async (bed) => {
      const machine = bed.host.addContainer();
      await bed.eventually('the machine is known', async () => {
        await machine.exec(['ping', '-n', '-c1', '-W1', '10.42.0.99']);
        return (await bed.subject.fdb()).some(({ ips }) => ips.includes(machine.ipv4));
      });
    },
    run: (api) => api.ask(machinesApi.join, MACHINE),
    holds: serviceHas('legacy'),
  },
  {
    command: 'services leave',
    route: machinesApi.leave,
    run: (api) => api.ask(machinesApi.leave, MACHINE),
    holds: not(serviceHas('legacy')),
  },
  {
    command: 'networks rm',
    route: networksApi.remove,
    run: (api) => api.ask(networksApi.remove, { ...named('blue'), query: { force: 'true' } }),
    holds: not(hasNetwork),
  },
  {
    command: 'apply',
    route: definitionsApi.create,
    run: (api) =>
      api.ask(definitionsApi.create, {
        body: { network: BLUE, entries: [{ name: 'db', allow: [] }] },
      }),
    holds: async (api, bed) => (await hasNetwork(api, bed)) && hasRules(api, bed),
  },
  {
    command: 'networks reclaim',
    route: ipamApi.reclaim,
    prepare: async (bed) => {
      await addVictim(bed, 'reclaimed');
      // The command is refused until the host has been silent for ten seconds.
      await new Promise((resolve) => setTimeout(resolve, 10_000));
      await bed.eventually('the victim is down', async () =>
        (await bed.subject.peers()).every(({ name, state }) => name !== victimOf(bed) || state === 'dead'),
      );
    },
    run: (api, bed) => api.ask(ipamApi.reclaim, { body: { host: victimOf(bed) } }),
    holds: victimIsFreed('reclaimed'),
  },
];

/** The victims start after the first key has been removed. */
function keyringArgs({ scratch, number }: Host): string[] {
  const file = join(scratch, 'keyring');
  writeFileSync(file, `${number > 3 ? SECOND_KEY : FIRST_KEY}\n`, { mode: 0o600 });
  return ['--keyring', file];
}

/** Runs the three clusters side by side, because they mostly wait. */
export async function checkDecisions(t: Test, faults: Faults): Promise<void> {
  const clusters = [
    ['a closed cluster', MEMBERSHIP, () => []],
    ['a keyring cluster', KEYRING, keyringArgs],
    ['an open cluster', NETWORKS, () => ['--open', ...PLAIN]],
  ] as const;
  await Promise.all(
    clusters.map(async ([title, decisions, argsOf]) => {
      const bed = new DecisionBed(t, faults, argsOf);
      await bed.open();
      // A failure ends only its own cluster.
      try {
        for (const decision of decisions)
          await bed.check({ ...decision, command: `${title}: ${decision.command}` });
      } catch (error) {
        t.error(error, title);
      }
    }),
  );
}
