/**
 * The networks of this host while no daemon runs: those of the configuration, and from the state directory
 * the attached networks and address ranges. Read-only.
 */
import { parseBlock, blockText } from '../../../proto/ipam/block.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { configuredId } from '../../../proto/networks/resolve.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { hasEgress } from '../../runtimes/docker/driver/idle-gateway.ts';
import { RangeFile } from '../../overlay/ipam/range-file.ts';
import { ATTACHED_FILE } from '../../overlay/networks/local/attached-file.ts';
import { NETWORK_FILE } from '../../overlay/networks/definitions/network-file.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { OwnNetwork, OwnRange } from './own-networks.ts';
import { ownSubnets } from './own-networks.ts';

type KeptNetwork = Omit<OwnNetwork, 'mtu' | 'persistent'>;

export function keptNetworks({
  networks,
  stateDir,
}: Pick<RunConfig, 'networks' | 'stateDir'>): KeptNetwork[] {
  const made = new StateFile(stateDir, NETWORK_FILE).peek()?.made ?? [];
  const attached = new Map(
    new StateFile(stateDir, ATTACHED_FILE).peek().map(({ network, tap }) => [network, tap]),
  );
  const configured = networks.map((network) => {
    // A network that was created at run time may have replaced the configured one of the same name.
    const ids = [configuredId(network), ...made.filter(({ name }) => name === network.name).map(idOf)];
    const { name, tap, subnet } = network;
    const subnets = ownSubnets(network, rangesOf(stateDir, ids, [subnet]));
    return { name, tap, subnets, hasEgress: hasEgress(network), peers: 0 };
  });
  const byWord = made.flatMap((network): KeptNetwork[] => {
    const tap = attached.get(idOf(network));
    if (tap === undefined) return [];
    const { name, subnet, gateway, made: more } = network;
    const addressing = { subnet, gateway, subnet6: more.subnet6, gateway6: more.gateway6 };
    const known = Object.fromEntries(Object.entries(addressing).filter(([, text]) => text !== ''));
    const ranges = rangesOf(stateDir, [idOf(network)], [subnet, more.subnet6]);
    const isOpen = hasEgress({ ...known, internal: more.internal, labels: more.labels });
    return [{ name, tap, subnets: ownSubnets(known, ranges), hasEgress: isOpen, peers: 0 }];
  });
  return [...configured, ...byWord];
}

const idOf = ({ made }: { readonly made: { readonly id: string } }): string => made.id;

/** The ranges of this host. Only a daemon knows those of the other hosts. */
function rangesOf(
  stateDir: string,
  ids: readonly string[],
  subnets: readonly (string | undefined)[],
): OwnRange[] {
  return subnets.flatMap((text): OwnRange[] => {
    const subnet = text === undefined ? undefined : parseBlock(text);
    if (subnet === undefined) return [];
    const { block, family } = subnet;
    for (const id of ids) {
      const saved = new RangeFile(stateDir, { id, family, subnet: block }).peek()?.state;
      // This host has no part in the address pool under this ID.
      if (saved === undefined || saved.allocation.own.length === 0) continue;
      const texts = (blocks: readonly Block[]): string[] => blocks.map((each) => blockText(each, family));
      const { own, docker } = saved.allocation;
      return [{ host: '', isOurs: true, cidrs: texts(own), docker: texts(docker) }];
    }
    return [];
  });
}
