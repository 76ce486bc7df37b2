/**
 * Finds out whether any host uses the default network. Nobody has chosen its subnet, so while it is unused,
 * encrypted networks may reach the outside machines that have such addresses (cluster-subnets.ts).
 *
 * Workers and hosts with `networks: []` get no records of that network, so each host announces with a
 * capability bit that it has nothing there. That bit is remembered for absent hosts (stored-uses.ts).
 */
import { cidrContains } from '../../../../proto/prefix.ts';
import { CAPABILITY } from '../../../../proto/swim/meta.ts';
import { Signal, unwatchAll, watchBatched } from '../../../platform/base/signal.ts';
import type { Unwatch } from '../../../platform/base/signal.ts';
import { DEFAULT_DEFINITION } from '../../../platform/config/networks.ts';
import type { RunningConfig } from '../../../platform/config/running.ts';
import type { Feature } from '../../../platform/feature/feature.ts';
import { interfaceIndex } from '../../../platform/io/ifreq.ts';
import { rtnetlink } from '../../../platform/io/netlink/rtnetlink.ts';
import type { Reconciler } from '../../../datapath/forwarding/reconciler.ts';
import type { Gossip } from '../../../cluster/gossip/gossip.ts';
import type { ClusterHosts } from '../cluster-hosts.ts';
import type { JoinedNetwork, JoinedNetworks } from './joined.ts';

export interface DefaultNetworkOptions {
  readonly running: RunningConfig;
  readonly hosts: ClusterHosts;
  readonly joined: Pick<JoinedNetworks, 'list' | 'changed'>;
  readonly gossip: Pick<Gossip, 'setCapability' | 'changed'>;
  readonly reconciler: Pick<Reconciler, 'view' | 'addressChanged'>;
  /** Whether this host has a container or a machine on the network. */
  readonly isInUse: (network: JoinedNetwork) => boolean;
}

type Use = 'used' | 'unused' | 'unknown';

const { vni: VNI, subnet: SUBNET } = DEFAULT_DEFINITION;
/** No signal reports a macvlan container or an address on the TAP before they have sent a frame. */
const POLL_SECONDS = 10;

export class DefaultNetworkUse implements Feature {
  readonly changed = new Signal();
  readonly close: Unwatch;
  /** False until all hosts are known to have nothing on the network. */
  isUnused = false;
  readonly #options: DefaultNetworkOptions;

  constructor(options: DefaultNetworkOptions) {
    const { gossip, joined, reconciler } = options;
    this.#options = options;
    this.#update();

    // A new user counts at once, and the end of a use can wait for the batch.
    this.close = unwatchAll(
      reconciler.addressChanged.watch(({ vni, ip }) => {
        const owner =
          vni === VNI && cidrContains(SUBNET, ip) ? reconciler.view.endpointWith(vni, ip) : undefined;
        if (owner === undefined) return;
        if (owner.owner === options.running.now.nodeName) this.#announce(true);
        this.#set(false);
      }),
      gossip.changed.members.watch((hosts) => {
        if (this.isUnused && this.#usesOf(hosts ?? options.hosts.names()).includes('used')) this.#set(false);
      }),
      watchBatched([gossip.changed.members, joined.changed], () => this.#update(), {
        auditSeconds: POLL_SECONDS,
      }),
    );
  }

  /** A host that joins or restarts is unknown for a moment, which changes nothing. */
  #update(): void {
    const isUsedHere = this.#isUsedHere();
    this.#announce(isUsedHere);

    const uses = this.#usesOf(this.#options.hosts.names());
    if (isUsedHere || uses.includes('used') || this.#hasEndpoints()) this.#set(false);
    else if (!uses.includes('unknown')) this.#set(true);
  }

  #announce(isUsedHere: boolean): void {
    this.#options.gossip.setCapability(CAPABILITY.defaultNetworkUnused, !isUsedHere);
  }

  #set(isUnused: boolean): void {
    if (isUnused === this.isUnused) return;
    this.isUnused = isUnused;
    this.changed.emit();
  }

  #isUsedHere(): boolean {
    const { running, joined, isInUse } = this.#options;
    const network = joined.list().find(({ vni }) => vni === VNI);
    if (network === undefined) return false;

    const hasStaticPeer = running.now.staticPeers.some((peer) => peer.network === network.name);
    return hasStaticPeer || isInUse(network) || hasIpv4Address(network.tap);
  }

  #hasEndpoints(): boolean {
    for (const { ips } of this.#options.reconciler.view.winners(VNI))
      if (ips.some(({ ip }) => cidrContains(SUBNET, ip))) return true;
    return false;
  }

  #usesOf(names: Iterable<string>): Use[] {
    const { running, hosts } = this.#options;
    const others = [...names].filter((host) => host !== running.now.nodeName);

    return others.map((host) => {
      const capabilities = hosts.capabilitiesOf(host);
      if (capabilities === undefined) return 'unknown';
      if ((capabilities & CAPABILITY.defaultNetworkUnused) !== 0) return 'unused';
      return (capabilities & CAPABILITY.starting) === 0 ? 'used' : 'unknown';
    });
  }
}

function hasIpv4Address(tap: string | undefined): boolean {
  try {
    const index = tap === undefined ? undefined : interfaceIndex(tap);
    return index !== undefined && rtnetlink.addresses(index).some(({ family }) => family === 4);
  } catch {
    // The kernel does not answer, so the TAP may have one.
    return true;
  }
}
