/** Creates the missing networks, and waits until each host's Docker has those that it needs. */
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { networksApi } from '../../../overlay/networks/commands/api.ts';
import { askCluster, askNetworks } from '../../compose/cluster.ts';
import type { Deployment } from '../../compose/cluster.ts';
import { overlaydNetworks } from '../../compose/network-checks.ts';
import { usersOf } from '../../compose/networks.ts';
import type { MissingNetwork } from '../planning/networks.ts';
import type { Plan } from '../planning/plan.ts';
import type { TargetHost } from '../planning/target-host.ts';
import type { Progress } from '../progress.ts';
import { settled } from '../settle.ts';

const ARRIVAL_MS = 60_000;
const POLL_MS = 100;

/** Returns the project's networks as the cluster has them now. Throws OverlaydError. */
export async function provideNetworks(plan: Plan, progress: Progress): Promise<Deployment['existing']> {
  const { networks, hosts, deployment } = plan;
  for (const network of networks) await create(network, progress);
  await settled(hosts.map((host) => awaitNetworks(host, progress)));

  const daemon = networks[0]?.creator.daemon;
  return daemon === undefined
    ? deployment.existing
    : askNetworks(daemon, await askCluster(daemon), deployment.networks);
}

async function create({ spec, creator }: MissingNetwork, progress: Progress): Promise<void> {
  const { name, subnet, subnet6, gateway, gateway6, vni, mtu, encrypted, internal, labels } = spec;
  const subnets = [subnet, subnet6].filter((each) => each !== undefined);
  const gateways = [gateway, gateway6].filter((each) => each !== undefined);
  const body = { name, subnets, gateways, vni, mtu, encrypted, internal, labels };
  const created = await creator.daemon.ask(networksApi.create, { body });
  progress.say(`created network ${name}, which is ${created.encrypted ? '' : 'not '}encrypted`);
  for (const warning of created.warnings ?? []) progress.say(`warning: ${warning}`);
}

async function awaitNetworks(
  { name: host, link, deployment, services }: TargetHost,
  progress: Progress,
): Promise<void> {
  const needed = overlaydNetworks(deployment).filter(
    (network) => network.kind !== 'created' && usersOf(network, services).length > 0,
  );
  const endMs = monotonicMs() + ARRIVAL_MS;
  for (const { name } of needed) {
    using _step = progress.follow(`waiting until Docker on ${host} has network ${name}`);
    while ((await link.docker.network(name))?.Name !== name) {
      const isKnown = (await link.daemon.ask(networksApi.list)).some((each) => each.name === name);
      const { docker } = isKnown ? await link.daemon.ask(networksApi.show, { parameters: { name } }) : {};
      if (monotonicMs() > endMs || (isKnown && (docker === undefined || docker.problem !== undefined))) {
        const cause = docker?.problem === undefined ? '' : `: ${docker.problem}`;
        throw new OverlaydError(
          'OVL_COMPOSE_NETWORK',
          printable(`Docker on host ${host} lacks network "${name}"${cause}`),
          {
            hint: 'Run "overlayd doctor" on that host, which prints the fix. No container was changed.',
          },
        );
      }
      await sleep(POLL_MS);
    }
  }
}
