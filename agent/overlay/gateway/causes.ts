/**
 * Explains why this host is not the gateway of a network, for the findings about outbound access and
 * published ports.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import { setting } from '../../platform/base/setting.ts';
import type { NetworkConfig } from '../../platform/config/run-config.ts';
import type { LocalRoute } from '../networks/subnets/local-routes.ts';
import { describeRoute, otherSubnetFix } from '../networks/subnets/route-overlaps.ts';
import { OWN_METRIC } from './plan.ts';
import { ownerChoice } from '../networks/host-gateway.ts';
import type { GatewayNetwork, Obstacle, Refusal } from './plan.ts';

export interface Cause {
  /** The reason, as a clause that names the network. */
  readonly why: string;
  readonly fix: string;
}

const USE_A_BRIDGE = 'Or start the container on a bridge network, and connect it to this one.';

export function refusalCause(refusal: Refusal, isKubernetes: boolean): Cause {
  const { name, subnet, obstacle, isPrecaution } = refusal;
  const { clause, fix } = describe(refusal);

  const confirm = `If the subnet is meant for containers, confirm it on this host: "overlayd networks create ${name} --subnet ${subnet}".`;
  const first = isPrecaution ? confirm : fix;
  const other = otherSubnetFix(name, isKubernetes);
  const needsRestart = refusal.isInternal !== true && !isPassing(obstacle);
  const restart = needsRestart ? ' Then restart its containers on this host.' : '';

  return {
    why: `the subnet ${subnet} of network "${name}" gets no route, because ${clause}`,
    fix: first === undefined ? `To end the overlap, ${other}` : `${first}${restart} Otherwise ${other}`,
  };
}

/**
 * The fix if the default network collides with another, such as the pods of k3s. No user has chosen its
 * subnet.
 */
export function defaultNetworkFix(
  { name: refused, obstacle }: Refusal,
  { name, tap }: NetworkConfig,
): string | undefined {
  if (obstacle.kind === 'address' && obstacle.device === tap && refused !== name)
    return `${tap} belongs to the default network "${name}", which overlaps "${refused}". Delete the address ${obstacle.ip} from ${tap}, or use "${refused}" only on other hosts.`;

  if (obstacle.kind !== 'network' || ![refused, obstacle.name].includes(name)) return undefined;
  const restart = refused === name ? '' : ` Then restart its containers on "${refused}".`;
  return `Move this host's containers from the default network "${name}" to a new one: "overlayd networks create NAME" chooses a free subnet.${restart}`;
}

/**
 * Whether the obstacle tends to come and go, as the routes of a VPN do. A container that starts meanwhile
 * then gets its default route and ports. With the other obstacles it keeps the default route of another
 * network, if it has one.
 */
export function isPassing({ kind }: Obstacle): boolean {
  return kind !== 'public' && kind !== 'network';
}

function describe({ obstacle, family }: Refusal): { clause: string; fix?: string } {
  if (obstacle.kind === 'public') return { clause: 'it is public, and was defined on another host' };
  if (obstacle.kind === 'route')
    return {
      clause: `this host has ${describeRoute(obstacle.route)}`,
      fix: `Delete that route, or give it a metric above ${OWN_METRIC[family]}.`,
    };
  if (obstacle.kind === 'network')
    return {
      clause: `it overlaps network "${obstacle.name}", which has a route`,
      fix: 'Use only one of the two networks on this host.',
    };
  if (obstacle.kind === 'address')
    return {
      clause: `it contains the address ${obstacle.ip} of the interface ${obstacle.device}`,
      fix: `If ${obstacle.device} is left from an earlier network, delete it.`,
    };
  if (obstacle.kind === 'router')
    return { clause: `it contains the router ${obstacle.ip} on ${obstacle.device}` };
  return obstacle.kind === 'host'
    ? { clause: `it contains the address ${obstacle.ip} of a host of the cluster` }
    : { clause: `it contains ${obstacle.ip}, which this host communicates with` };
}

/** For containers whose addresses are within a narrower route. */
export function narrowerRouteCause(name: string, route: LocalRoute, isKubernetes: boolean): Cause {
  const leftover = route.isConnected
    ? `, or the interface ${route.device} if it is left from an earlier network`
    : '';
  return {
    why: `this host has ${describeRoute(route)}, which overrides the route to network "${name}"`,
    fix: `Delete that route${leftover}. Otherwise ${otherSubnetFix(name, isKubernetes)}`,
  };
}

export function failureCause({ name }: GatewayNetwork, failure: Error): Cause {
  const hint = failure instanceof OverlaydError ? failure.hint : undefined;
  return {
    why: `this host cannot set up the gateway of network "${name}": ${failure.message}`,
    fix: hint ?? 'Fix that error. overlayd tries again every five seconds.',
  };
}

const LOCAL_OPTION = 'Also create a Docker network that has the option host-gateway=false again without it.';

/** For a network whose gateway is the user's own router. */
export function userGatewayCause(network: GatewayNetwork, isHeld: boolean): Cause {
  const { name, userGateway } = network;
  return isHeld
    ? {
        why: `network "${name}" has your own gateway ${userGateway}, so this host does not forward its traffic`,
        fix: `Publish the ports on that router, or use a network whose hosts are its gateway. ${USE_A_BRIDGE}`,
      }
    : {
        why: `no container or machine has the gateway address ${userGateway} that was given for network "${name}"`,
        fix: `Run your own gateway at ${userGateway}, or let the hosts be the gateway: ${ownerChoice(network, true)}. ${LOCAL_OPTION}`,
      };
}

export const NO_HOST_LINK: Cause = {
  why: 'the host link is off on this host',
  // The place of the setting is not known yet when this module loads.
  get fix() {
    return `Remove ${setting('host-link')}, and restart overlayd.`;
  },
};

export function noGatewayCause(name: string): Cause {
  return {
    why: `this host is not the gateway of network "${name}", which has no gateway`,
    fix: `Create the network again, not internal, with a gateway, and with the option host-gateway=true. ${USE_A_BRIDGE}`,
  };
}
