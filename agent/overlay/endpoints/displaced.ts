/**
 * Reports running containers to which the cluster does not deliver, by comparing the endpoints that runtimes
 * have declared here with the winning claims on their MACs and addresses.
 *
 * The records alone cannot show this, because a host withdraws a claim that has lost its MAC. It announces
 * the endpoint again when the winner has gone. Machines and floating addresses may move, and are left out.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { duplicateIp } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { nameOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';
import type { Links, OpenLink } from './links.ts';

type Running = Omit<OpenLink, 'port'>;
type View = Pick<ForwardingView, 'endpointAt' | 'endpointWith'>;

/** A container may still be stopping while its successor starts, so a finding must last this long. */
const SETTLE_MS = 1_500;

export async function checkDisplaced(
  links: Pick<Links, 'listRunning'>,
  view: View,
  self: string,
): Promise<Finding[]> {
  const look = (): Finding[] => {
    const running = links
      .listRunning()
      .filter(({ endpoint }) => endpoint.workload?.role?.health !== 'draining');
    const keyOf = ({ network, mac }: Running): string => `${network.vni} ${mac}`;
    const newest = new Map(running.map((link) => [keyOf(link), link.endpoint]));
    return running.flatMap((link) => findingOf(link, newest.get(keyOf(link))!, view, self) ?? []);
  };
  const first = new Set(look().map(({ what }) => what));
  if (first.size === 0) return [];
  await pause(SETTLE_MS);
  return limited(look().filter(({ what }) => first.has(what)));
}

/** `newest` is the last endpoint of this host with the same MAC. Such endpoints share one record. */
function findingOf(link: Running, newest: Endpoint, view: View, self: string): Finding | undefined {
  const { endpoint, mac, network } = link;
  const { workload, ips } = endpoint;
  const winner = view.endpointAt(network.vni, mac);
  const isHere = winner?.owner === self;
  const lost = ips.find((ip) => !isHere || view.endpointWith(network.vni, ip) !== winner);
  if (isHere && lost === undefined && newest === endpoint) return undefined;
  const subject = `container "${nameOf(endpoint)}" is not reachable on network "${network.name}"`;
  const taken = (rival: Pick<Winner, 'name' | 'owner'>, kind: 'address' | 'MAC', value: string): Finding => ({
    check: kind === 'MAC' ? 'duplicate-mac' : 'duplicate-ip',
    severity: 'error',
    what: `${subject}, because ${rival.name === '' ? 'an interface' : `"${rival.name}"`} on ${rival.owner} has its ${kind} ${value}`,
    cure: `Remove one of the two from the network, or recreate it with another ${kind}. The other one needs no restart.`,
    ...(kind === 'address' && { id: duplicateIp(network.name, value) }),
  });
  if (newest !== endpoint) return taken({ name: nameOf(newest), owner: self }, 'MAC', endpoint.mac);
  const holder = lost === undefined ? undefined : view.endpointWith(network.vni, lost);
  if (holder !== undefined) return taken(holder, 'address', lost!);
  if (winner !== undefined && (!isHere || winner.name !== (workload?.name ?? '')))
    return taken(winner, 'MAC', endpoint.mac);
  if (workload === undefined) return undefined;
  const what = `${subject}, because the cluster has no record of its address`;
  return { check: 'interface', severity: 'error', what, cure: 'Restart the container.' };
}
