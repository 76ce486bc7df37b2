/** Adds networks to the daemon: their metrics, findings and reload step. agent/commands has the commands. */
import type { HostUse } from '../../../proto/networks/resolve.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import { setTimeout as pause } from 'node:timers/promises';
import { backoffMs } from '../../../proto/backoff.ts';
import { NETWORKS_MAX } from '../../../proto/networks/registry.ts';
import type { Route } from '../../platform/api/route.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { limitFinding } from '../../platform/base/findings/limits.ts';
import type { LimitCounter } from '../../platform/base/findings/limits.ts';
import { polled, unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { setting } from '../../platform/base/setting.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import type { CloseOptions, Feature, ReloadStep } from '../../platform/feature/feature.ts';
import { fdbRoutes, knownNetwork } from './commands/api.ts';
import {
  checkDefinitions,
  checkDuplicates,
  checkRoutes,
  checkRouting,
  checkUntracked,
} from './checks/checks.ts';
import { FdbView } from './commands/fdb-view.ts';
import { LostProtections } from './checks/lost-protections.ts';
import { networkMetrics } from './metrics.ts';
import { checkMtu } from './checks/mtu-checks.ts';
import { NetworkView } from './commands/network-view.ts';
import { openNetworks } from './open-networks.ts';
import type { NetworkParts, OpenNetworks } from './open-networks.ts';
import { optionOf } from './options.ts';
import type { PassiveNetwork } from './local/passive.ts';
import { checkSplit } from './subnets/split-routing.ts';

const TOO_MANY_NETWORKS = limitFinding(
  `additional networks are ignored, because the cluster has reached the limit of ${NETWORKS_MAX}`,
  'Remove unused networks.',
);

export interface NetworksFeatureOptions extends NetworkParts {
  readonly clusterRecords: Watchable<readonly StateChange[]>;
}

export class NetworksFeature implements Feature {
  readonly open: OpenNetworks;
  readonly view: NetworkView;
  readonly fdb: FdbView;
  readonly metrics = networkMetrics(() => this.#macsByName());
  readonly limitCounters: readonly LimitCounter[] = [
    { count: () => this.open.definitions.refusedCount, finding: () => TOO_MANY_NETWORKS },
  ];
  readonly routes: readonly Route[];
  readonly losses: LostProtections;
  readonly #options: NetworksFeatureOptions;
  readonly #unwatch: Unwatch;

  private constructor(options: NetworksFeatureOptions, open: OpenNetworks) {
    this.#options = options;
    this.open = open;
    const { definitions, egress, encryption } = open;
    this.losses = new LostProtections(definitions, options.log);

    this.#unwatch = unwatchAll(
      options.clusterRecords.watch((changes) => definitions.handleChanges(changes)),
      options.clusterRecords.watch((changes) => {
        if (changes.some(({ table }) => table === TABLE.configuredEncryption)) encryption.follow();
      }),
      watchBatched([], () => encryption.follow(), { isPending: () => encryption.isPending }),
      options.cluster.founded.watch(() => encryption.handleEntered()),
      options.cluster.joined.watch(() => encryption.handleEntered()),
      encryption.changed.watch(() => definitions.touch()),
      polled(() => definitions.role.networks).watch(() => definitions.touch()),
    );
    // Records may have arrived while the networks were opened.
    definitions.touch();

    const joined = () => open.joined.list();
    const passive = () => open.joined.passive().map(({ index, definition }) => ({ ...definition, index }));
    this.fdb = new FdbView({ ...options, networks: () => [...joined(), ...passive()] });
    this.view = new NetworkView({
      ...options,
      definitions,
      egress,
      joined,
      macs: () => this.fdb.countsByVni(),
    });
    this.routes = fdbRoutes(this.fdb, (nameOrId) => this.nameOf(nameOrId));
  }

  static async open(options: NetworksFeatureOptions): Promise<NetworksFeature> {
    return new NetworksFeature(options, await openNetworks(options));
  }

  /** Returns the name of the network with this name or ID. Throws OverlaydError. */
  nameOf(nameOrId: string): string {
    const { view } = this;
    return knownNetwork({ list: () => view.list(), find: (wanted) => view.find(wanted) }, nameOrId).name;
  }

  /** Waits briefly for the endpoints of newly tracked networks. Call it before a container starts. */
  firstRecords(): Promise<void> {
    const { definitions, joined } = this.open;
    const { view } = this.#options.reconciler;
    return firstRecords({
      passive: () => joined.passive(),
      announced: (vni) => definitions.uses.all.filter((use) => use.vni === vni),
      known: (vni) => Array.from(view.winners(vni), ({ owner }) => owner),
    });
  }

  async findings(): Promise<Finding[]> {
    const { running } = this.#options;
    const { definitions } = this.open;
    const { role, resolution } = definitions;
    // The configuration of a worker matters only for the networks that it may use.
    const conflicts = resolution.conflicts.filter(
      ({ rejected }) => rejected.made || role.mayUse(rejected.name),
    );

    return [
      ...checkDefinitions(conflicts, (id) => definitions.uses.isInUse(id)),
      ...this.open.inheritance.findings(),
      ...this.#checkEncryption(),
      ...this.open.encryption.findings(),
      ...this.losses.findings(),
      ...checkRouting(definitions.routing.refused),
      ...checkSplit(definitions.routing.networks.map(({ value }) => value)),
      ...checkRoutes(
        this.view.list().filter(({ name }) => role.mayUse(name)),
        running.now.isKubernetes,
      ),
      ...checkMtu(await this.#mtuFacts(running.now)),
      ...checkDuplicates(this.fdb.entries()),
      ...checkTaps(running.now),
      ...this.open.networkd.findings(),
    ];
  }

  limits(): Finding[] {
    return checkUntracked(
      this.open.joined.untracked.filter((network) => optionOf(network, 'routed')).map(({ name }) => name),
    );
  }

  /** This step cannot be undone, so it must come last: no later feature may refuse a reload. */
  prepareReload(next: RunConfig): ReloadStep {
    const { configured, encryption } = this.open;
    const step = configured.prepare(next.networks);
    return {
      commit() {
        const committed = step.commit();
        // The rule may have changed while the configuration was read, and a static peer changes an MTU.
        encryption.apply();
        return committed;
      },
    };
  }

  async close(options?: CloseOptions): Promise<void> {
    this.#unwatch();
    void this.losses.close();
    this.open.close();
    await this.open.networkd.close(options?.removeTaps ?? false);
  }

  /** A network can become encrypted while a host that cannot encrypt is absent. */
  #checkEncryption(): Finding[] {
    const { joined } = this.open;
    return joined
      .list()
      .flatMap(({ name, encrypted }) => (encrypted ? (joined.encryptionError(name) ?? []) : []))
      .map(({ message, hint }) => ({
        check: 'network',
        severity: 'error',
        what: `${message}, so its containers on this host reach no other host`,
        cure: hint ?? '',
      }));
  }

  #macsByName(): [string, number][] {
    const counts = this.fdb.countsByVni();
    return this.open.joined.list().map(({ name, vni }) => [name, counts.get(vni) ?? 0]);
  }

  async #mtuFacts(config: RunConfig): Promise<Parameters<typeof checkMtu>[0]> {
    const { dataPathAddr } = config;
    const underlay = thisMachine.addresses().find(({ ip }) => ip === dataPathAddr)?.interfaceName;
    const taps = this.view
      .list()
      .flatMap(({ name, tap, encrypted }) => (tap === undefined ? [] : [{ network: name, tap, encrypted }]));

    return {
      dataPathAddr,
      underlayMtu: underlay === undefined ? undefined : await thisMachine.mtu(underlay),
      taps: await Promise.all(taps.map(async (row) => ({ ...row, mtu: await thisMachine.mtu(row.tap) }))),
    };
  }
}

function checkTaps({ removeTapsOnExit }: RunConfig): Finding[] {
  if (!removeTapsOnExit) return [];
  return [
    {
      check: 'docker-t5',
      // The user asked for this behaviour, so it is information and not a problem.
      severity: 'info',
      what: `${setting('remove-taps-on-exit')} is set, so containers lose their interfaces whenever overlayd stops`,
      cure: 'Remove this flag, unless no container uses the TAPs.',
    },
  ];
}

// Delays the start of a container until the endpoints of the networks that this host has just begun to track
// have arrived. A container may connect as soon as it runs, and a connection to an address that is still
// unknown would be refused.

type AnnouncedCount = Pick<HostUse, 'owner' | 'endpoints' | 'isRounded'>;

interface RecordCounts {
  readonly passive: () => readonly PassiveNetwork[];
  /** The number of endpoints that each host of a network announces. */
  readonly announced: (vni: number) => readonly AnnouncedCount[];
  /** The host of each endpoint of a network whose record this host has received. */
  readonly known: (vni: number) => readonly string[];
}

/** The pauses between this many checks add up to a little over a second. */
const CHECKS = 8;
const PAUSE_MS = { min: 5, max: 480 };
/**
 * A network counts as newly tracked for this long. Records that are still missing afterwards are not waited
 * for.
 */
const NEW_MS = 3_000;

/** The sum of rounded numbers is reached too early, so the records of each such host are awaited too. */
function lacksRecords(announced: readonly AnnouncedCount[], known: readonly string[]): boolean {
  const total = announced.reduce((sum, { endpoints }) => sum + endpoints, 0);
  const hosts = new Set(known);
  return known.length < total || announced.some(({ owner, isRounded }) => isRounded && !hosts.has(owner));
}

/** Never rejects. */
export async function firstRecords({ passive, announced, known }: RecordCounts): Promise<void> {
  for (let check = 0; check < CHECKS; check++) {
    const now = monotonicMs();
    const isMissing = ({ sinceMs, definition: { vni } }: PassiveNetwork): boolean =>
      now - sinceMs < NEW_MS && lacksRecords(announced(vni), known(vni));
    if (!passive().some(isMissing)) return;

    await pause(backoffMs(PAUSE_MS.min, check, PAUSE_MS.max));
  }
}
