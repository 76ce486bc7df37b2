/** Explains why this host is not the gateway of a network, for the findings about outbound access and published ports. */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { GatewayNetwork, GatewayPlan } from './plan.ts';

export interface Cause {
  /** The reason, as a clause that names the network. */
  readonly why: string;
  readonly cure: string;
}

const USE_A_BRIDGE = 'Or start the container on a bridge network, and connect it to this one.';

export function overlapCause({ network, subnet, by }: GatewayPlan['refused'][number]): Cause {
  return {
    why: `the subnet ${subnet} of network "${network}" overlaps ${by}`,
    cure: 'Remove the network and create it with another --subnet.',
  };
}

export function failureCause({ name }: GatewayNetwork, failure: Error): Cause {
  const hint = failure instanceof OverlaydError ? failure.hint : undefined;
  return {
    why: `this host cannot set up the gateway of network "${name}": ${failure.message}`,
    cure: hint ?? 'Fix that error. overlayd tries again every five seconds.',
  };
}

/** For a network whose gateway is the user's own router. */
export function userGatewayCause({ name, userGateway }: GatewayNetwork, isHeld: boolean): Cause {
  return isHeld
    ? {
        why: `network "${name}" has your own gateway ${userGateway}, so this host does not forward its traffic`,
        cure: `Publish the ports on that router, or use a network whose hosts are its gateway. ${USE_A_BRIDGE}`,
      }
    : {
        why: `no container or machine has the gateway address ${userGateway} that was given for network "${name}"`,
        cure: `Run your own gateway at ${userGateway}, or create the network again without --opt host-gateway=false.`,
      };
}

export const NO_HOST_LINK: Cause = {
  why: 'this host runs with --host-link off',
  cure: 'Restart overlayd without --host-link off.',
};

export function noGatewayCause(name: string): Cause {
  return {
    why: `this host is not the gateway of network "${name}", which has no gateway`,
    cure: `Create the network again without --internal, --gateway none and --opt host-gateway=false. ${USE_A_BRIDGE}`,
  };
}
