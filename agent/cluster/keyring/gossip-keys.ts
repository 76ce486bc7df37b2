/**
 * The gossip keys of this host, and their source: none, the operator's file (`--keyring`), or a closed
 * cluster. A host without a source gossips only in an open cluster, and otherwise runs alone.
 *
 * The source can change to a closed cluster while the daemon runs. Gossip, tunnels and echoes therefore share
 * one `encryption` object, and read its mode and keys whenever they need them.
 */
import { ClusterRing } from '../../../proto/keyring/cluster-ring.ts';
import type { SavedClusterRing } from '../../../proto/keyring/cluster-ring.ts';
import { Rotation } from '../../../proto/keyring/rotation.ts';
import { removedKeys, restoreKeyring } from '../../../proto/keyring/saved-ring.ts';
import { Keyring } from '../../../proto/memberlist/keyring.ts';
import { announcedKeys } from '../../../proto/swim/meta.ts';
import type { EncryptionDeps, EncryptionMode } from '../../../proto/swim/encryption.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal } from '../../platform/base/signal.ts';
import { readKeyringFile } from '../../platform/config/files/keyring-file.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { aesGcm, hkdf, sha256 } from '../../platform/crypto/aes-gcm.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { CLUSTER_RING_FILE } from './cluster-ring-file.ts';
import type { ClusterRingFile } from './cluster-ring-file.ts';
import { RingFile } from './ring-file.ts';

/** The keys of the operator's file, those kept from the last run, and the rotation that manages both. */
export interface OperatorKeys {
  readonly mode: Exclude<EncryptionMode, 'off'>;
  readonly rotation: Rotation;
  readonly file: RingFile;
}

const NO_KEYS: SavedClusterRing = { keys: [], ageMs: 0, adoption: undefined };

export class GossipKeys {
  readonly encryption: EncryptionDeps;
  readonly clusterFile: ClusterRingFile;
  readonly #config: RunConfig;
  readonly #log: Log;
  #operator: OperatorKeys | undefined;
  #cluster: ClusterRing | undefined;
  /** Signals that `operator` and `cluster` have changed. */
  readonly sourceChanged = new Signal();

  /** `closed`: this host is a member of a closed cluster, or is going to be one. Throws OverlaydError. */
  constructor(config: RunConfig, log: Log, cluster?: 'closed' | 'adopting') {
    this.#config = config;
    this.#log = log;
    this.clusterFile = new StateFile(config.stateDir, CLUSTER_RING_FILE, log);
    const saved = cluster && this.clusterFile.read();
    this.#operator = cluster === 'closed' || saved !== undefined ? undefined : openOperatorKeys(config, log);
    const mode = (): EncryptionMode => this.#mode();
    this.encryption = {
      aead: aesGcm,
      keyring: this.#operator?.rotation.keyring ?? Keyring.empty(),
      get mode() {
        return mode();
      },
      announcedKeys,
    };
    if (cluster === 'closed') this.#useCluster({ ...(saved ?? NO_KEYS), adoption: undefined });
    else if (saved !== undefined) this.#useCluster(saved);
    else if (cluster === 'adopting') this.adopt();
  }

  /** undefined unless the keys come from `--keyring`. */
  get operator(): OperatorKeys | undefined {
    return this.#operator;
  }

  /** undefined unless the cluster is closed, or is being closed. */
  get cluster(): ClusterRing | undefined {
    return this.#cluster;
  }

  /**
   * Whether gossip is encrypted, so that networks can be too. A host may still be waiting for its first key.
   */
  get isEncrypted(): boolean {
    return this.#mode() !== 'off';
  }

  get isClosed(): boolean {
    return this.#cluster !== undefined;
  }

  /** This host requires a key but has no source of keys, so it neither sends nor answers gossip. */
  get runsAlone(): boolean {
    return this.#cluster === undefined && this.#operator === undefined && !this.#config.isOpen;
  }

  /**
   * For a host that founds or joins a closed cluster. It sends no gossip until it has a key of that cluster.
   */
  require(): void {
    if (this.#cluster === undefined) this.#useCluster(NO_KEYS);
  }

  /**
   * For a host whose running cluster is being closed. It gossips as before until all admitted hosts have a
   * key of the closed cluster.
   */
  adopt(): void {
    if (this.#cluster !== undefined) return;
    const keys = this.encryption.keyring.keys.map((key) => ({ key, basis: '', generation: 0 }));
    const saved = { keys, ageMs: 0, adoption: this.#mode() === 'required' ? 'keyring' : 'open' } as const;
    this.#useCluster(saved);
  }

  /**
   * Deletes the keys of a closed cluster, because they were copied from another host. Throws OverlaydError.
   */
  forget(): void {
    this.clusterFile.remove();
    if (this.#cluster !== undefined) this.#useCluster(NO_KEYS);
  }

  #mode(): EncryptionMode {
    if (this.runsAlone) return 'required';
    if (this.#cluster === undefined) return this.#operator?.mode ?? 'off';
    return this.#cluster.adoption === 'open' ? 'transition' : 'required';
  }

  #useCluster(saved: SavedClusterRing): void {
    const { nodeName: self, gossipRekeyMs: intervalMs, keyringFile: path } = this.#config;
    if (this.#cluster === undefined && path !== undefined)
      this.#log.warn({ path }, 'the keyring file is ignored in a closed cluster; remove the keyring option');
    const options = { self, intervalMs, rng: systemRng(), sha256 };
    this.#operator = undefined;
    this.#cluster = new ClusterRing(monotonicMs(), this.encryption.keyring, saved, options);
    this.sourceChanged.emit();
  }
}

/** undefined: there is no keyring file. Throws OverlaydError. */
function openOperatorKeys(config: RunConfig, log: Log): OperatorKeys | undefined {
  const { keyringFile, gossipEncryption: mode, nodeName: self, gossipRekeyMs } = config;
  if (keyringFile === undefined || mode === 'off') return undefined;
  const given = readKeyringFile(keyringFile);
  const file = new RingFile(config.stateDir, wallMs, log);
  const saved = file.read();
  const removed = saved === undefined ? new Set<string>() : removedKeys(saved);
  for (const { fingerprint } of given) {
    if (removed.has(fingerprint))
      log.warn(
        { fingerprint },
        'this key was removed from the cluster manually; delete it from the keyring file',
      );
  }
  const keyring = restoreKeyring(given, saved);
  // Hosts that still gossip unencrypted would miss the new key.
  const intervalMs = mode === 'transition' ? Infinity : gossipRekeyMs;
  const crypto = { aead: aesGcm, sha256, hkdf };
  const rotation = new Rotation(keyring, { self, intervalMs, rng: systemRng(), crypto, saved });
  return { mode, rotation, file };
}
