/** Manages what this host has with each peer: encrypted sessions, the path MTU, echo checks of data ports. */
import type { StateChange } from '../../proto/state/interface.ts';
import type { State } from '../../proto/state/replica/state.ts';
import type { SealingDeps } from '../../proto/swim/sealing.ts';
import type { KeyPair } from '../../proto/tunnel/crypto.ts';
import type { TunnelStatus } from '../../proto/tunnel/interface.ts';
import type { Log } from '../base/log.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { RunningConfig } from '../config/running.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { otherMembers } from '../gossip/members.ts';
import type { Feature, ReloadStep } from '../feature/feature.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import { DataPathWatch } from './data-path-watch.ts';
import { HolePuncher } from './hole-puncher.ts';
import { linkMetrics } from './metrics.ts';
import { openRelays } from './open-relays.ts';
import { openTunnels } from './open-tunnels.ts';
import { PathKeeper } from './path-keeper.ts';
import type { RelayKeeper } from './relay-keeper.ts';
import type { TapMtus } from './tap-mtus.ts';
import type { TunnelKeeper } from './tunnel-keeper.ts';

export interface PeerLinksOptions {
  readonly running: RunningConfig;
  readonly gossip: Pick<Gossip, 'swim' | 'setCapability' | 'setSourcePorts'>;
  readonly state: State;
  readonly reconciler: Reconciler;
  readonly dataplane: Dataplane;
  /** While gossip is not encrypted, no network can be. */
  readonly sealing: Pick<SealingDeps, 'keyring' | 'mode'>;
  /** X25519 key of this host's identity. */
  readonly staticKeys: KeyPair;
  readonly tapMtus: TapMtus;
  /** Networks that this host takes part in. */
  readonly networks: () => readonly { readonly vni: number; readonly encrypted: boolean }[];
  readonly log: Log;
}

export class PeerLinks implements Feature {
  readonly paths: PathKeeper;
  readonly watch: DataPathWatch;
  readonly relays: RelayKeeper;
  readonly metrics = linkMetrics({
    pathProbes: () => this.paths.counters(),
    sessions: () => this.sessions(),
    rekeys: () => this.#tunnels?.rekeys() ?? 0,
    relayProbes: () => this.relays.counters(),
    relayedPeers: () =>
      otherMembers(this.#options.gossip.swim).filter(({ name }) => this.relays.relayOf(name) !== undefined)
        .length,
  });
  readonly #options: PeerLinksOptions;
  readonly #puncher: HolePuncher;
  /** Opened with the first encrypted network. */
  #tunnels: TunnelKeeper | undefined;

  constructor(options: PeerLinksOptions) {
    this.#options = options;
    const config = options.running.now;
    this.relays = openRelays({ ...options, config });
    if (config.networks.some(({ encrypted }) => encrypted)) this.startSealing();
    this.watch = new DataPathWatch({ ...options, config, relays: this.relays, swim: options.gossip.swim });
    this.paths = new PathKeeper({ ...options, config, relays: this.relays, tunnels: () => this.#tunnels });
    const senders = () => [this.paths, this.relays, this.watch, this.#tunnels];
    this.#puncher = new HolePuncher({ ...options, watch: this.watch, senders });
  }

  /** Starts encrypted sessions; false if gossip is not encrypted. */
  startSealing(): boolean {
    const { running, gossip, reconciler, sealing, networks } = this.#options;
    if (sealing.mode === 'off') return false;
    this.#tunnels ??= openTunnels({
      ...this.#options,
      config: running.now,
      relays: this.relays,
      view: reconciler.view,
      version: () => gossip.swim.version + reconciler.version,
      keyring: sealing.keyring,
      sealedVnis: () => networks().flatMap(({ vni, encrypted }) => (encrypted ? [vni] : [])),
    });
    return true;
  }

  sessions(): readonly TunnelStatus[] {
    return this.#tunnels?.sessions() ?? [];
  }

  /** Updates the set of sessions. */
  refresh(): void {
    this.#tunnels?.refresh();
  }

  /** Call when this host's data path address has changed. */
  setAddress(ip: string, underlayMtu: number): void {
    this.paths.setAddress(ip, underlayMtu);
    this.relays.setAddress(ip);
    this.watch.setAddress(ip);
    this.#tunnels?.setAddress(ip);
  }

  prepareReload({ rekeyMs, isRelay }: RunConfig): ReloadStep {
    return {
      commit: () => {
        this.#tunnels?.setRekeyInterval(rekeyMs);
        this.relays.setRelaying(isRelay);
      },
    };
  }

  handleChanges(changes: readonly StateChange[]): void {
    if (changes.some(({ scope }) => scope === 0)) this.refresh();
  }

  close(): void {
    this.#puncher.close();
    this.paths.close();
    this.#tunnels?.close();
    this.relays.close();
    this.watch.close();
  }
}
