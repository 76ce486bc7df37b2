/**
 * Deletes an egress host's NAT entries of the containers that have left other hosts. A UDP peer that keeps
 * sending would otherwise renew such an entry for ever, and never reach the successor behind a mesh port.
 */
import { cidrContains } from '../../../proto/prefix.ts';
import { Signal, unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { HostConntrack } from '../../platform/conntrack/host.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import { listSubnets } from '../networks/host-gateway.ts';
import type { EgressHostsFeature } from './feature.ts';

interface Parts {
  readonly egressHosts: Pick<EgressHostsFeature, 'served'>;
  readonly reconciler: Pick<Reconciler, 'view' | 'addressChanged'>;
  readonly conntrack: Pick<HostConntrack, 'sourcesLeft'>;
  /** Whether this host has the records of all live hosts on the network with this VNI. */
  readonly hasRecords: (vni: number) => boolean;
}

export function sweepDepartedContainers({ egressHosts, reconciler, conntrack, hasRecords }: Parts): Feature {
  const { view } = reconciler;
  const departed = new Signal();
  let isWaiting = false;

  // The first sweep covers the containers that have left while this daemon was down.
  const sweep = (): void => {
    const { served } = egressHosts;
    const known = served.filter(({ vni }) => hasRecords(vni));
    isWaiting = known.length < served.length;

    const subnets = known.flatMap((network) => listSubnets(network).map((cidr) => ({ ...network, cidr })));
    const hasLeft = (ip: string): boolean => {
      const holders = subnets.filter(({ cidr }) => cidrContains(cidr, ip));
      return holders.length > 0 && holders.every(({ vni }) => view.ipOwner(vni, ip) === undefined);
    };
    void conntrack.sourcesLeft(
      subnets.map(({ cidr }) => cidr),
      hasLeft,
    );
  };

  return {
    close: unwatchAll(
      reconciler.addressChanged.watch(({ vni, ip }) => {
        const isServed = egressHosts.served.some((network) => network.vni === vni);
        if (isServed && view.ipOwner(vni, ip) === undefined) departed.emit();
      }),
      watchBatched([departed], sweep, { isPending: () => isWaiting }),
    ),
  };
}
