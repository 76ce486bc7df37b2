/** Removes a network from the cluster, unless a configuration defines it or a host may still use it. */
import type { ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import { originOf } from '../../../../proto/networks/resolve.ts';
import { hlcMs } from '../../../../proto/state/records/hlc.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { setting } from '../../../platform/base/setting.ts';
import { DEFAULT_NETWORK } from '../../../platform/config/networks.ts';
import type { NetworkRemoval, NetworkUse } from '../schemas.ts';
import { describeUse, withCounts } from './uses.ts';
import type { EndpointCounts, NetworkUses } from './uses.ts';
import type { DefinitionsContext } from './context.ts';

export class NetworkRemover {
  readonly #context: DefinitionsContext;
  readonly #uses: NetworkUses;

  constructor(context: DefinitionsContext, uses: NetworkUses) {
    this.#context = context;
    this.#uses = uses;
  }

  /** `counts` only makes the result and the refusal exact. The records decide. */
  remove(nameOrId: string, force: boolean, counts?: EndpointCounts, isProvisional = false): NetworkRemoval {
    const { keeper, log, timer } = this.#context;
    const network = this.check(nameOrId, force, counts);
    const { name } = network.value;
    const cut = withCounts(this.#uses.usersOf(network), counts);

    keeper.remove(monotonicMs(), [network.id, ...network.aliases], name, isProvisional);
    log.info({ network: name, vni: network.value.vni }, 'network removed');
    timer.afterCommand();
    return { name, id: network.id, cut };
  }

  /** Returns the network if it can be removed. Throws OverlaydError. */
  check(nameOrId: string, force: boolean, counts?: EndpointCounts): ResolvedNetwork {
    const { timer, definitions, role, storedUses } = this.#context;
    timer.step();
    const network = definitions.mustResolve(nameOrId);
    const { name } = network.value;
    role.checkAdministrator(`remove network "${name}"`);

    if (network.definers.length > 0) {
      const hosts = network.definers.join(', ');
      const byDefault =
        name === DEFAULT_NETWORK
          ? ` A host without that setting has this network by default; there, set ${setting('networks', '[]')}.`
          : '';
      throw new OverlaydError(
        'OVL_NETWORK_CONFIGURED',
        `network "${name}" is in the configuration of ${hosts}`,
        {
          hint: `On each of these hosts, stop its containers, remove it from the setting "networks", and reload or restart overlayd.${byDefault}`,
        },
      );
    }

    const used = withCounts(this.#uses.usersOf(network), counts);
    const unseen = storedUses?.unknownHosts(hlcMs(originOf(network)!.hlc)) ?? [];
    const unknown = unseen.filter((host) => role.mayUse(name, host));
    if (used.length + unknown.length > 0 && !force) throw inUseError(name, used, unknown);

    return network;
  }
}

/** `unknown` has the members whose uses this host has never seen. */
function inUseError(name: string, uses: readonly NetworkUse[], unknown: readonly string[]): OverlaydError {
  const lines = [
    ...uses.map(describeUse),
    ...unknown.map((host) => `${host}: unknown, currently unreachable`),
  ];
  const fixes = [
    uses.length > 0 &&
      `Remove or disconnect these containers, and run "overlayd networks detach ${name}" on the hosts that are attached. A Docker container that is only stopped must be recreated or reconnected after the removal.`,
    (unknown.length > 0 || uses.some(({ away }) => away)) &&
      'Reconnect the unreachable hosts, or remove them with "overlayd peers rm HOST" if they are permanently gone.',
    'Or use --force, which removes the network and its interfaces on every host.',
  ];
  const message = `network "${name}" ${uses.length > 0 ? 'is' : 'may be'} in use:\n    ${lines.join('\n    ')}`;
  return new OverlaydError('OVL_NETWORK_IN_USE', message, {
    hint: fixes.filter(Boolean).join(' '),
    details: { uses },
  });
}
