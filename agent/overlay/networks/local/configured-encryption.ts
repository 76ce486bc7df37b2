/**
 * Keeps the configured networks that omit `encrypted` at the setting of the cluster, while the daemon runs.
 * proto/networks/configured-encryption.ts describes the rule.
 *
 * A founder chooses the default, and a newcomer gets the rule with its admission. A keyring cluster has
 * neither, so a new host is tentative until it has heard the others. Each rule is stored before it applies.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Objection } from '../../../../proto/enrolment/interface.ts';
import {
  announceRule,
  announcedRules,
  defaultOfPeers,
} from '../../../../proto/networks/configured-encryption.ts';
import type { EncryptionDefault, EncryptionRule } from '../../../../proto/networks/configured-encryption.ts';
import { NETWORKS_MAX } from '../../../../proto/networks/registry.ts';
import { configuredId } from '../../../../proto/networks/resolve.ts';
import type { NamedVni } from '../../../../proto/state/interface.ts';
import type { State } from '../../../../proto/state/replica/state.ts';
import { isOlderRelease } from '../../../../proto/versions.ts';
import type { ClusterFeature } from '../../../cluster/enrolment/feature.ts';
import { NOT_READY } from '../../../cluster/gossip/readiness.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import type { Log } from '../../../platform/base/log.ts';
import { Signal } from '../../../platform/base/signal.ts';
import {
  foundingRule,
  loweredMtuText,
  networksUnder,
  obstacleOf,
  obstaclesUnder,
} from '../../../platform/config/network-encryption.ts';
import type { NetworkConfig } from '../../../platform/config/run-config.ts';
import type { RunningConfig } from '../../../platform/config/running.ts';
import { ENCRYPTION_FILE } from '../../../platform/store/encryption-file.ts';
import { StateFile } from '../../../platform/store/state-file.ts';

export interface ConfiguredEncryptionOptions {
  readonly running: RunningConfig;
  readonly state: Pick<State, 'put' | 'delete' | 'records' | 'administrators'>;
  readonly cluster: Pick<ClusterFeature, 'node'>;
  /** The version that another host runs, or ran last. */
  readonly versionOf: (host: string) => string | undefined;
  readonly log: Log;
}

/** What in the configuration of a host can forbid an update to encrypt a network. */
export const LOCAL_OBSTACLES = ['opt-out', 'static-peer', 'mtu'] as const;
export type LocalObstacle = (typeof LOCAL_OBSTACLES)[number];

/** New hosts of an existing keyring cluster may meet each other before they meet an older host. */
const NEW_CLUSTER_MS = 10_000;

export class ConfiguredEncryption {
  /** The networks of the running configuration have got another encryption or MTU. */
  readonly switched = new Signal<readonly NetworkConfig[]>();
  /** Another rule applies. */
  readonly changed = new Signal();
  readonly #options: ConfiguredEncryptionOptions;
  readonly #file: StateFile<EncryptionRule>;
  #rule: EncryptionRule;
  /** The stored rule of the cluster that this host is about to found or enter. */
  #next: EncryptionRule | undefined;
  /** Since when this host has had peers that are all tentative. */
  #tentativeSinceMs: number | undefined;
  #isFailing = false;

  constructor(options: ConfiguredEncryptionOptions) {
    this.#options = options;
    this.#file = new StateFile(options.running.now.stateDir, ENCRYPTION_FILE, options.log);
    this.#rule = this.#file.read();
  }

  get rule(): EncryptionRule {
    return this.#rule;
  }

  /** Whether `follow` has work that no new record would trigger. */
  get isPending(): boolean {
    return this.#isFailing || this.#rule.default === 'tentative';
  }

  isUpdated(network: NamedVni): boolean {
    return this.#rule.updated.length > 0 && this.#rule.updated.includes(configuredId(network));
  }

  /** Encrypts the network on all hosts. Throws OverlaydError, and then nothing has changed. */
  encrypt(network: NamedVni): void {
    if (this.isUpdated(network)) return;
    if (this.#rule.default === undefined) {
      const message = 'this host cannot encrypt networks until it is admitted to a cluster';
      throw new OverlaydError('OVL_NOT_MEMBER', message, {
        hint: NOT_READY['not-admitted'].cure,
        exitCode: 4,
      });
    }

    this.#change({ ...this.#rule, updated: [...this.#rule.updated, configuredId(network)] });
  }

  obstacleTo({ name, vni }: NamedVni): LocalObstacle | undefined {
    const config = this.#options.running.now;
    const network = config.networks.find((each) => each.name === name && each.vni === vni);
    if (network === undefined || network.encrypted) return undefined;
    if (network.mtus === undefined) return 'opt-out';
    if (config.staticPeers.some((peer) => peer.network === name)) return 'static-peer';
    return obstacleOf(network, config) && 'mtu';
  }

  /**
   * Until 0.10.0: a host of 0.8.0 has no rule, and leaves the networks that omit `encrypted` unencrypted.
   * Undefined if this host does not know the other one's version.
   */
  isTooOld(host: string): boolean | undefined {
    const { running, versionOf } = this.#options;
    if (host === running.now.nodeName) return false;

    const version = versionOf(host);
    return version === undefined ? undefined : isOlderRelease(version, '0.9.0');
  }

  /** Call before this host founds a new cluster. Throws OverlaydError. */
  prepareFounding(isEncrypted: boolean): void {
    const rule = foundingRule(isEncrypted);
    const [obstacle] = obstaclesUnder(rule, this.#options.running.now);
    if (obstacle !== undefined) {
      const { code, network, what, fix } = obstacle;
      throw new OverlaydError(code, `a new cluster encrypts network "${network}", but it ${what}`, {
        hint: `${fix} On a trusted LAN, you can run "overlayd init --unencrypted" instead.`,
      });
    }

    this.prepareEntry(rule);
  }

  /** The names of this host's configured networks that would be encrypted in a cluster with this rule. */
  encryptedUnder(rule: EncryptionRule): ReadonlySet<string> {
    const networks = networksUnder(rule, this.#options.running.now);
    return new Set(networks.flatMap(({ name, encrypted }) => (encrypted ? name : [])));
  }

  /** Why this host cannot enter a cluster with this rule. */
  objectionsTo(rule: EncryptionRule): Objection[] {
    return obstaclesUnder(rule, this.#options.running.now).map(({ network, what, fix }) => ({
      what: `the cluster encrypts network "${network}", but here it ${what}`,
      fix,
    }));
  }

  /** Stores the rule of a cluster before this host stores its membership. Throws OverlaydError. */
  prepareEntry(rule: EncryptionRule): void {
    const isMember = this.#options.cluster.node.cluster !== undefined;
    const updated = [...new Set([...(isMember ? this.#rule.updated : []), ...rule.updated])];
    const next = { default: isMember ? this.#rule.default : rule.default, updated };
    this.#file.write(next);
    this.#next = next;
  }

  /** Call when this host has founded or entered a cluster, before it gossips there. */
  handleEntered(): void {
    this.#rule = this.#next ?? this.#rule;
    this.#next = undefined;
    this.start();
  }

  /** Announces and applies the rule. */
  start(): void {
    this.#announce();
    this.follow();
    this.apply();
  }

  /** Takes the rule of the other hosts. A failure is logged once, and `isPending` asks for another call. */
  follow(): void {
    const { state, log } = this.#options;
    const { defaults, updated } = announcedRules(state);
    const all = [...new Set([...this.#rule.updated, ...updated])].slice(0, NETWORKS_MAX);
    const next = { default: this.#defaultFrom(defaults), updated: all };

    try {
      if (next.default !== this.#rule.default || all.length > this.#rule.updated.length) this.#change(next);
      this.#isFailing = false;
    } catch (err) {
      if (!this.#isFailing)
        log.error({ err }, "the cluster's encryption of configured networks cannot be applied; retrying");
      this.#isFailing = true;
    }
  }

  /** Gives the networks of the running configuration the setting and the MTU of the rule. */
  apply(): void {
    const { running, log } = this.#options;
    const before = running.now.networks;
    const networks = networksUnder(this.#rule, running.now);
    if (isDeepStrictEqual(networks, before)) return;

    running.now = { ...running.now, networks };
    this.switched.emit(networks);

    for (const network of networks.filter((each, index) => each.encrypted !== before[index]!.encrypted)) {
      const { name, mtu, encrypted } = network;
      const setTo = encrypted ? 'encrypted' : 'unencrypted';
      log.info({ network: name, mtu }, `a configured network is now ${setTo}, as in the rest of the cluster`);
      const lowered = loweredMtuText(network);
      if (lowered !== undefined) log.warn({ network: name, mtu }, lowered);
    }
    for (const { what, cure } of this.findings()) log.error({}, `${what}. ${cure}`);
  }

  /** An update has missed the obstacles of a host that was absent. */
  findings(): Finding[] {
    return obstaclesUnder(this.#rule, this.#options.running.now).map(({ network, what, fix }) => ({
      check: 'network',
      severity: 'error',
      what: `the cluster has encrypted network "${network}", but here it ${what}`,
      cure: `${fix} Otherwise the next start of overlayd fails.`,
    }));
  }

  #defaultFrom(announced: ReadonlyMap<string, EncryptionDefault | undefined>): EncryptionDefault | undefined {
    const { running, state, cluster } = this.#options;
    const founding = cluster.node.cluster;
    if (founding?.encryptsConfigured === true) return 'encrypted';
    if (this.#rule.default !== 'tentative') return this.#rule.default ?? (founding && 'unencrypted');

    const peers = state.administrators().filter((host) => host !== running.now.nodeName);
    const ofPeers = defaultOfPeers(
      peers.map((host) => (this.isTooOld(host) === true ? 'unencrypted' : announced.get(host))),
    );
    if (ofPeers !== 'tentative' || founding !== undefined) {
      this.#tentativeSinceMs = undefined;
      return ofPeers ?? 'tentative';
    }

    this.#tentativeSinceMs ??= monotonicMs();
    return monotonicMs() - this.#tentativeSinceMs < NEW_CLUSTER_MS ? 'tentative' : 'encrypted';
  }

  #change(rule: EncryptionRule): void {
    this.#file.write(rule);
    this.#rule = rule;
    this.#announce();
    this.apply();
    this.changed.emit();
  }

  #announce(): void {
    const { running, state } = this.#options;
    announceRule(monotonicMs(), running.now.nodeName, this.#rule, state);
  }
}
