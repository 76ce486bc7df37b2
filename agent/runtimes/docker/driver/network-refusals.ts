/**
 * Refuses networks that cannot be as `docker network create` asks: options that exclude each other, or differ
 * from the live network.
 */
import { lostProtectionText } from '../../../../proto/networks/protections.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import {
  gatewayOf,
  hostGatewayOf,
  isGatewayReserved,
  needsHostGateway,
  subnetOf,
} from '../../../overlay/networks/host-gateway.ts';
import type { NetworkDefinition } from '../../../overlay/networks/interface.ts';
import { matchesMtu } from '../../../overlay/networks/network-mtu.ts';
import {
  NETWORK_OPTIONS,
  OPTION_KEYS,
  UPDATABLE_KEYS,
  optionLabels,
  optionOf,
  optionText,
  storedOptionOf,
} from '../../../overlay/networks/options.ts';
import type { DriverDeps } from './deps.ts';
import type { NetworkRecord } from './driver-store.ts';

export function hasOwnGateway({ plan4, plan6 }: Pick<NetworkRecord, 'plan4' | 'plan6'>): boolean {
  return [plan4, plan6].some((plan) => plan?.isGatewayGiven === true);
}

/**
 * Options given on this host must match the existing network; others are taken from it. In swarm mode
 * (`scope` global) nodes get the manager's gateway whether the user gave one or not.
 */
export function refuseDifferences(
  record: Pick<NetworkRecord, 'options' | 'plan4' | 'plan6' | 'overlay'>,
  there: NetworkDefinition,
  scope: DriverDeps['scope'],
  workerAdvice = '',
): void {
  const { options, plan4, plan6, overlay } = record;
  const differences: string[] = [];
  const compare = (
    what: string,
    asked: string | number | undefined,
    has: string | number | undefined,
  ): void => {
    if (asked !== undefined && asked !== has)
      differences.push(`${what} ${asked} was requested, but it has ${has ?? 'none'}`);
  };

  compare('VNI', options.vni, there.vni);
  if (options.mtu !== undefined && !matchesMtu(options.mtu, there)) compare('MTU', options.mtu, there.mtu);

  for (const key of OPTION_KEYS) {
    const asked = options[key];
    const has = optionOf(there, key);
    if (asked === undefined || asked === has) continue;
    // `host-gateway=false` needs no agreement, because it can also apply to this host alone. But a router
    // cannot take an address that the hosts own.
    const isForRouter = hasOwnGateway(record) && storedOptionOf(there, 'hostGateway') === true;
    if (key === 'hostGateway' && asked === false && !isForRouter) continue;

    differences.push(
      has === NETWORK_OPTIONS[key].default
        ? `it does not have --opt ${optionText(key, asked)}`
        : `it has --opt ${optionText(key, has)}`,
    );
  }

  if (options.encrypted !== undefined && options.encrypted !== there.encrypted) {
    differences.push(there.encrypted ? 'it is encrypted' : 'encryption was requested, but it is unencrypted');
  }

  // The network behind the Docker network was removed, and another one has its name now. A Docker
  // network with its own `host-gateway=false` keeps that protection on this host.
  const former = overlay && { ...overlay, ...(options.hostGateway === false && { hostGateway: true }) };
  const lost = former && lostProtectionText({ ...former, labels: optionLabels(former) }, there);
  if (lost !== undefined) differences.push(`it is not ${lost}, unlike the network that had this name before`);

  for (const family of [4, 6] as const) {
    const plan = family === 4 ? plan4 : plan6;
    if (plan === undefined) continue;

    const subnet = subnetOf(there, family);
    if (subnet === undefined && plan === plan6)
      differences.push('IPv6 was requested, but it has no IPv6 subnet');
    else if (plan.isGiven) compare('subnet', plan.cidr, subnet);

    if (!plan.isGatewayGiven) continue;
    const gateway = gatewayOf(there, family);
    // The user may mean a router of their own, which cannot take an address that is reserved for the hosts.
    const isReserved = isGatewayReserved(there, family) && !needsHostGateway(there);
    if (scope !== 'local') {
      if (gateway !== undefined) compare('gateway', plan.gateway, gateway);
    } else if (isReserved) compare('gateway', plan.gateway, undefined);
    else compare('gateway', plan.gateway, gateway ?? hostGatewayOf(there, family));
  }

  if (differences.length === 0) return;

  const updatable = UPDATABLE_KEYS.map((key) => NETWORK_OPTIONS[key].name).join(', ');
  throw new OverlaydError(
    'OVL_NETWORK_DIFFERS',
    `network "${there.name}" already exists with other settings: ${differences.join('; ')}`,
    {
      hint: `Remove this Docker network and create it without these options, or with another name (--opt name=NAME). "overlayd networks update" changes the options ${updatable} for all hosts, and its flag --encrypted turns encryption on.${workerAdvice}`,
    },
  );
}
