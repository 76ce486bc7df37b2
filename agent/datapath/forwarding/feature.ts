/**
 * Keeps the forwarding tables in sync with the replicated state, and restores this host's endpoints after a
 * restart.
 */
import { z } from 'zod';
import type { StateChange, StateNode } from '../../../proto/state/interface.ts';
import { headersOf } from '../../../proto/pmtu/paths.ts';
import { CHECKS_PER_MAC } from '../../../proto/view/address-checks.ts';
import type { RestoredEndpoint } from '../../../proto/view/endpoints.ts';
import type { LimitCounter } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Notices } from '../../platform/base/findings/notices.ts';
import { unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { staticPeersOf } from '../../platform/config/static-peers.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { Feature, ReloadStep } from '../../platform/feature/feature.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import { forwardingMetrics } from './metrics.ts';
import { Reconciler } from './reconciler.ts';

const AUDIT_SECONDS = 5;
const SAVE_SECONDS = 2;

export interface ForwardingOptions {
  readonly config: RunConfig;
  readonly state: StateNode;
  /** This feature must be the first to watch the records, because later listeners read its view. */
  readonly records: Watchable<readonly StateChange[]>;
  readonly dataplane: Dataplane;
  readonly notices: Notices;
  readonly log: Log;
}

export class Forwarding implements Feature {
  readonly reconciler: Reconciler;
  readonly metrics = forwardingMetrics(() => this.reconciler.repairs);
  readonly limitCounters: readonly LimitCounter[];
  readonly #taps: Dataplane['taps'];
  readonly #file: EndpointFile;
  readonly #unwatch: Unwatch;
  /**
   * The endpoints saved by an earlier run. The file is not overwritten until they have been announced again.
   */
  #restored: readonly RestoredEndpoint[] | undefined;
  #isSaveDue = true;

  constructor({ config, state, records, dataplane, notices, log }: ForwardingOptions) {
    this.#taps = dataplane.taps;
    this.#file = new StateFile(config.stateDir, ENDPOINT_FILE, log);
    this.#restored = this.#file.read();
    const options = {
      self: config.nodeName,
      networks: config.networks.map(({ vni, encrypted }, network) => {
        return { network, vni, suppress: true, encrypted };
      }),
      staticPeers: staticPeersOf(config),
      maxPayload: config.underlayMtu - headersOf(config.dataPathAddr),
      notices,
      log,
    };
    this.reconciler = new Reconciler(options, state, dataplane);
    this.limitCounters = this.reconciler.limits.counters;
    const { peers, endpoints } = this.reconciler.changed;
    this.#unwatch = unwatchAll(
      records.watch((changes) => this.reconciler.handleChanges(changes)),
      watchBatched([peers, endpoints], () => this.reconciler.audit(), { seconds: AUDIT_SECONDS }),
      watchBatched([endpoints], () => this.#save(), {
        seconds: SAVE_SECONDS,
        isPending: () => this.#isSaveDue,
      }),
    );
  }

  /**
   * Announces the endpoints of an earlier run on the networks joined so far. If a TAP had to be created
   * again, the host was rebooted and its containers are gone.
   */
  restore(joined: readonly { readonly vni: number; readonly tap: string | undefined }[]): void {
    const taps = [...this.#taps.values()];
    const isNew = (tap: string | undefined): boolean =>
      taps.some(({ name, existed }) => name === tap && !existed);
    const gone = new Set(joined.filter(({ tap }) => isNew(tap)).map(({ vni }) => vni));
    this.reconciler.restore((this.#restored ?? []).filter(({ vni }) => !gone.has(vni)));
    this.#restored = undefined;
  }

  prepareReload(next: RunConfig): ReloadStep {
    return { commit: () => this.reconciler.setStaticPeers(staticPeersOf(next)) };
  }

  close(): void {
    this.#unwatch();
    this.#save();
    this.reconciler.close();
  }

  #save(): void {
    this.#isSaveDue = this.#restored !== undefined;
    if (!this.#isSaveDue) this.#file.write([...this.reconciler.announced()]);
  }
}

// `endpoints.json`: the MAC and IP addresses on this host. After a restart, they keep silent containers
// reachable before these send their first frame. The file is only a hint: without it, each container costs
// one more ARP exchange, and the former holder of a floating address is not asked for it.

const endpointSchema = z.object({
  vni: z.int(),
  mac: z.int(),
  ips: z.array(z.string()).max(16),
  floating: z.array(z.string()).max(CHECKS_PER_MAC).optional(),
});

export const ENDPOINT_FILE: StateFormat<readonly RestoredEndpoint[]> = {
  name: 'endpoints.json',
  subject: 'the list of endpoints',
  ...listUnder<RestoredEndpoint>('endpoints', z.array(endpointSchema).max(1_000_000)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'endpoints will be learned again',
};

type EndpointFile = StateFile<readonly RestoredEndpoint[]>;
