/** Shows the forwarding table to users. Read-only. */
import { isStandIn } from '../../../../proto/stand-in.ts';
import { macText } from '../../../../proto/state/values/mac.ts';
import type { RunningConfig } from '../../../platform/config/running.ts';
import type { Dataplane } from '../../../datapath/dataplane/dataplane.ts';
import type { Reconciler } from '../../../datapath/forwarding/reconciler.ts';
import type { JoinedNetwork } from '../local/joined.ts';
import type { FdbEntry } from '../schemas.ts';

export interface FdbViewParts {
  readonly running: RunningConfig;
  readonly reconciler: Pick<Reconciler, 'view'>;
  readonly dataplane: Pick<Dataplane, 'fdb'>;
  /** The networks that this host is attached to or tracks passively. */
  readonly networks: () => readonly Pick<JoinedNetwork, 'index' | 'name' | 'vni'>[];
}

export class FdbView {
  readonly #parts: FdbViewParts;

  constructor(parts: FdbViewParts) {
    this.#parts = parts;
  }

  /** Lists the endpoints from the replicated state, and the MACs that were learnt from static peers. */
  entries(name?: string): FdbEntry[] {
    const { reconciler, dataplane } = this.#parts;
    const config = this.#parts.running.now;
    const networks = this.#parts.networks();
    const names = new Map(networks.map((network) => [network.vni, network.name]));
    const byIndex = new Map(networks.map((network) => [network.index, network]));
    const entries: FdbEntry[] = [];
    for (const { vni, mac, owner, ips, name: label, project } of reconciler.view.endpoints()) {
      const network = names.get(vni);
      if (network === undefined || (name !== undefined && name !== network)) continue;
      const local = owner === config.nodeName;
      const vtep = local ? config.dataPathAddr : this.#ipOf(reconciler.view.vtep(owner)?.peer);
      entries.push({
        network,
        vni,
        mac: macText(mac),
        ips: [...ips],
        owner,
        ...(vtep === undefined ? {} : { vtep }),
        local,
        ...(label === '' ? {} : { name: label }),
        ...(project !== undefined && { project }),
      });
    }
    const seen = new Set(entries.map((entry) => `${entry.vni} ${entry.mac}`));
    for (const row of dataplane.fdb()) {
      const network = byIndex.get(row.network);
      if (network === undefined || row.local || (name !== undefined && name !== network.name)) continue;
      const mac = macText(row.mac);
      const vtep = this.#ipOf(row.destination);
      if (seen.has(`${network.vni} ${mac}`) || vtep === undefined) continue;
      entries.push({ network: network.name, vni: network.vni, mac, ips: [], vtep, local: false });
    }
    return entries;
  }

  /**
   * A host behind a router has the address of its mapping, which is unknown to the hosts behind other
   * routers.
   */
  #ipOf(peer: number | undefined): string | undefined {
    const row = peer === undefined ? undefined : this.#parts.reconciler.view.peerRow(peer);
    return row === undefined || isStandIn(row.addr) ? row?.mapping?.ip : row.addr;
  }

  countsByVni(): Map<number, number> {
    const counts = new Map<number, number>();
    for (const { vni } of this.entries()) counts.set(vni, (counts.get(vni) ?? 0) + 1);
    return counts;
  }
}
