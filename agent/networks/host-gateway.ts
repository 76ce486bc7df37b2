/** Options of a network that only its hosts can give, as the gateways of its containers. */
import { OverlaydError } from '../base/errors.ts';
import { isMesh } from './mesh.ts';
import { isRouted } from './routed.ts';

const OPTIONS = {
  routed: { code: 'OVL_ROUTED', what: 'cannot be routed to others' },
  mesh: { code: 'OVL_MESH', what: 'cannot have ports that answer on every host' },
} as const;

type Labels = Readonly<Record<string, string>>;

/** Whether the network has no gateway but its hosts. */
export function needsHostGateway(network: { readonly labels: Labels }): boolean {
  return isRouted(network) || isMesh(network);
}

/** Throws OverlaydError where overlayd would not be the gateway of the containers. */
export function checkHostGateway(
  option: keyof typeof OPTIONS,
  network: string,
  isInternal: boolean,
  hasOwnGateway: boolean,
): void {
  if (!isInternal && !hasOwnGateway) return;
  const { code, what } = OPTIONS[option];
  const [flag, why] = isInternal ? ['--internal', 'is internal'] : ['--gateway', 'has a gateway of yours'];
  throw new OverlaydError(code, `network "${network}" ${what}: it ${why}`, {
    hint: `Omit ${flag}, or --opt ${option}.`,
    exitCode: 2,
  });
}
