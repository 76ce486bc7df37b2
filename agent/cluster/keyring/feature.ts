/**
 * Gossip keys, from the operator's keyring file or from a closed cluster: their rotation, and
 * `overlayd keyring`.
 */
import type { GossipKeyPort } from '../../../proto/enrolment/interface.ts';
import { encodeClusterKeys } from '../../../proto/keyring/cluster-key.ts';
import type { ClusterMembers } from '../../../proto/keyring/cluster-keys-driver.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import type { SecretKey } from '../../../proto/secret-key.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import { shownIp } from '../../platform/base/routers.ts';
import { setting } from '../../platform/base/setting.ts';
import { readKeyringFile } from '../../platform/config/files/keyring-file.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { Feature, ReloadStep } from '../../platform/feature/feature.ts';
import { keyringRoutes } from './api.ts';
import { checkIgnoredKeyring, checkKeyringFile, checkKeys } from './checks.ts';
import { ClusterKeysControl } from './cluster-keys-control.ts';
import type { GossipKeys } from './gossip-keys.ts';
import { checkEarlierCluster, checkUndecryptable } from './key-mismatch.ts';
import { KeyringControl } from './keyring-control.ts';
import type { GossipEncryption } from './schemas.ts';

export interface KeyringOptions {
  readonly config: RunConfig;
  readonly keys: GossipKeys;
  readonly swim: SwimNode;
  readonly state: State;
  readonly clusterRecords: Watchable<readonly StateChange[]>;
  /** Called when the keys that this host announces as a member may have changed. */
  readonly onAnnounce: () => void;
  readonly log: Log;
}

export class KeyringFeature implements Feature {
  readonly routes = keyringRoutes(() => this.#needed());
  /** For the enrolment protocol. */
  readonly handover: GossipKeyPort = {
    give: (now, isWelcome) => this.#closed()?.give(now, isWelcome) ?? encodeClusterKeys([]),
    take: (now, bytes, { name }) => this.#closed()?.take(now, bytes, name),
  };
  readonly #options: KeyringOptions;
  readonly #log: Log;
  readonly #unwatch: Unwatch;
  #operator: KeyringControl | undefined;
  #cluster: ClusterKeysControl | undefined;
  #enrolment: ClusterMembers | undefined;
  #config: RunConfig;
  /** Fingerprints of the keys in the operator's file when it was last read. */
  #fingerprints: ReadonlySet<string>;

  constructor(options: KeyringOptions) {
    const { config, keys, swim, state, onAnnounce, log } = options;
    this.#options = options;
    this.#log = log;
    this.#config = config;
    this.#fingerprints = fingerprintsOf(this.#keysOf(config));
    this.#operator =
      keys.operator && new KeyringControl({ keys: keys.operator, swim, state, onAnnounce, log });
    this.#openCluster();
    this.#unwatch = unwatchAll(
      keys.sourceChanged.watch(() => this.#openCluster()),
      options.clusterRecords.watch((changes) => {
        if (changes.some(({ table }) => table === TABLE.keyring)) this.#operator?.touch();
      }),
    );
  }

  /** Takes the gossip keys from the closed cluster, as soon as this host belongs to one. */
  follow(enrolment: ClusterMembers): void {
    this.#enrolment = enrolment;
    this.refresh();
  }

  /** Call after each event of the enrolment protocol, and after founding a cluster. */
  refresh(): void {
    this.#closed()?.runSoon();
  }

  summary(): GossipEncryption {
    const { mode, keyring } = this.#options.keys.encryption;
    if (keyring.isEmpty) return { mode };
    const entries = this.#needed().list();
    const next = entries.find(({ state }) => state === 'next');
    return {
      mode,
      primary: keyring.primary.fingerprint,
      keys: entries.length,
      ...(next !== undefined && { next: next.fingerprint, waitingFor: next.missing }),
    };
  }

  /**
   * Requests a new gossip key for the cluster. false: rotation is off; undefined: gossip is not encrypted.
   */
  renew(): boolean | undefined {
    return this.#control()?.renew();
  }

  /**
   * The live hosts that may still accept a key from before the last revocation; undefined unless the cluster
   * is closed.
   */
  oldKeyHolders(): string[] | undefined {
    return this.#cluster?.oldKeyHolders();
  }

  findings(): Finding[] {
    const { keys } = this.#options;
    const { keyringFile } = this.#config;
    return [
      ...(keys.isClosed ? checkIgnoredKeyring(keyringFile) : checkKeyringFile(keyringFile)),
      ...this.#foreignGossip(),
      ...checkKeys(this.#control()?.list() ?? [], keys.isClosed),
    ];
  }

  #foreignGossip(): Finding[] {
    const { config, keys, swim, state } = this.#options;
    const [now, senders, revoked] = [monotonicMs(), swim.undecryptableSenders(), state.bans()];
    const wasAlwaysAlone = this.#enrolment?.members().size === 1 && revoked.length === 0;
    if (wasAlwaysAlone && !config.isKubernetes) return checkEarlierCluster(now, senders, config);
    return checkUndecryptable(now, senders, revoked, keys.isClosed, (ip) => shownIp(swim, ip));
  }

  /** Reads the file again, even if its path is unchanged, and distributes new keys to the whole cluster. */
  prepareReload(next: RunConfig): ReloadStep {
    const keys = this.#keysOf(next);
    const added = keys.filter(({ fingerprint }) => !this.#fingerprints.has(fingerprint));
    if (added.length > 0) this.#operator?.assertRoomFor(added);
    return {
      commit: () => {
        for (const key of added) {
          this.#operator?.hold(key);
          this.#log.info(
            { fingerprint: key.fingerprint },
            'added a key from the keyring file; "overlayd keyring use" makes it the primary',
          );
        }
        const there = fingerprintsOf(keys);
        for (const fingerprint of this.#fingerprints)
          if (!there.has(fingerprint))
            this.#log.info(
              { fingerprint },
              'this key is no longer in the keyring file; "overlayd keyring remove" removes it from all hosts',
            );
        this.#fingerprints = there;
        this.#config = next;
        this.#control()?.setInterval(next.gossipRekeyMs);
      },
    };
  }

  close(): void {
    this.#unwatch();
    this.#control()?.close();
  }

  /** Changes the source of the keys if this host has been admitted. */
  #closed(): ClusterKeysControl | undefined {
    const phase = this.#enrolment?.phase ?? 'none';
    if (phase === 'adopting') this.#options.keys.adopt();
    else if (phase !== 'none') this.#options.keys.require();
    return this.#cluster;
  }

  #openCluster(): void {
    const { keys, swim, onAnnounce, log } = this.#options;
    const ring = keys.cluster;
    if (ring === undefined) return;
    this.#operator?.stop();
    this.#operator = undefined;
    this.#fingerprints = new Set();
    ring.intervalMs = this.#config.gossipRekeyMs;
    this.#cluster?.close();
    this.#cluster = new ClusterKeysControl({
      ring,
      file: keys.clusterFile,
      swim,
      enrolment: () => this.#enrolment,
      onAnnounce,
      log,
    });
  }

  #keysOf({ keyringFile }: RunConfig): SecretKey[] {
    const isUsed = keyringFile !== undefined && this.#options.keys.operator !== undefined;
    return isUsed ? readKeyringFile(keyringFile) : [];
  }

  #control(): KeyringControl | ClusterKeysControl | undefined {
    return this.#cluster ?? this.#operator;
  }

  /** Throws OverlaydError if gossip is not encrypted. */
  #needed(): KeyringControl | ClusterKeysControl {
    const control = this.#control();
    if (control !== undefined) return control;
    if (this.#options.keys.runsAlone)
      throw new OverlaydError('OVL_NO_KEYRING', 'this host runs alone, so it has no gossip keys', {
        hint: 'It gets them from "overlayd init" or "overlayd join TOKEN".',
      });
    throw new OverlaydError('OVL_NO_KEYRING', 'this host has no keyring, so its gossip is not encrypted', {
      hint: `Set ${setting('keyring')} to a key file, and restart overlayd. While other hosts have none, also set ${setting('gossip-encryption', 'transition')}.`,
    });
  }
}

const fingerprintsOf = (keys: readonly SecretKey[]): ReadonlySet<string> =>
  new Set(keys.map(({ fingerprint }) => fingerprint));
