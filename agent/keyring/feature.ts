/** Gossip keys: the operator's keyring file, automatic rotation, and `overlayd keyring`. */
import { TABLE } from '../../proto/state/interface.ts';
import type { StateChange, StateNode } from '../../proto/state/interface.ts';
import type { SecretKey } from '../../proto/secret-key.ts';
import type { SwimNode } from '../../proto/swim/interface.ts';
import { monotonicMs } from '../base/clock.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import { readKeyringFile } from '../config/keyring-file.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { Feature, ReloadStep } from '../feature/feature.ts';
import { keyringRoutes } from './api.ts';
import { checkKeyringFile, checkKeys } from './checks.ts';
import type { GossipKeys } from './gossip-keys.ts';
import { checkUndecryptable } from './key-mismatch.ts';
import { KeyringControl } from './keyring-control.ts';
import { checkOpenCluster } from './open-cluster.ts';
import type { Admission } from './open-cluster.ts';
import type { GossipEncryption } from './schemas.ts';

export interface KeyringOptions {
  readonly config: RunConfig;
  /** undefined: gossip is not encrypted. */
  readonly keys: GossipKeys | undefined;
  readonly swim: SwimNode;
  readonly state: StateNode;
  /** Called when the keys that this host announces as a member may have changed. */
  readonly onAnnounce: () => void;
  readonly log: Log;
}

export class KeyringFeature implements Feature {
  readonly routes = keyringRoutes(() => this.#needed());
  readonly #control: KeyringControl | undefined;
  readonly #keyringFile: string | undefined;
  readonly #log: Log;
  readonly #checkSenders: () => Finding[];
  #admission: Admission;
  /** Fingerprints of the keys in the operator's file when it was last read. */
  #fingerprints: ReadonlySet<string>;

  constructor({ config, keys, swim, state, onAnnounce, log }: KeyringOptions) {
    this.#control = keys && new KeyringControl({ keys, swim, state, onAnnounce, log });
    this.#keyringFile = config.keyringFile;
    this.#log = log;
    this.#admission = config;
    this.#checkSenders = () => checkUndecryptable(monotonicMs(), swim.undecryptableSenders(), state.bans());
    this.#fingerprints = fingerprintsOf(keysOf(config));
  }

  summary(): GossipEncryption {
    return this.#control?.summary() ?? { mode: 'off' };
  }

  /** Requests a new gossip key for the cluster. false: rotation is off; undefined: gossip is not encrypted. */
  renew(): boolean | undefined {
    return this.#control?.renew();
  }

  findings(): Finding[] {
    return [
      ...checkOpenCluster(this.#admission),
      ...checkKeyringFile(this.#keyringFile),
      ...this.#checkSenders(),
      ...checkKeys(this.#control?.list() ?? []),
    ];
  }

  /** Reads the file again, even if its path is unchanged, and distributes new keys to the whole cluster. */
  prepareReload(next: RunConfig): ReloadStep {
    const keys = keysOf(next);
    const added = keys.filter(({ fingerprint }) => !this.#fingerprints.has(fingerprint));
    if (added.length > 0) this.#needed().assertRoomFor(added);
    return {
      commit: () => {
        for (const key of added) {
          const { fingerprint } = this.#needed().hold(key);
          this.#log.info(
            { fingerprint },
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
        this.#admission = next;
        this.#control?.setInterval(next.gossipRekeyMs);
      },
    };
  }

  handleChanges(changes: readonly StateChange[]): void {
    if (changes.some(({ scope, table }) => scope === 0 && table === TABLE.keyring)) this.#control?.touch();
  }

  close(): void {
    this.#control?.close();
  }

  /** Throws OverlaydError if gossip is not encrypted. */
  #needed(): KeyringControl {
    if (this.#control !== undefined) return this.#control;
    throw new OverlaydError('OVL_NO_KEYRING', 'this host has no keyring, so its gossip is not encrypted', {
      hint: 'Start overlayd with --keyring FILE (and --gossip-encryption transition while other hosts have none).',
    });
  }
}

function keysOf({ keyringFile, gossipEncryption }: RunConfig): SecretKey[] {
  return keyringFile === undefined || gossipEncryption === 'off' ? [] : readKeyringFile(keyringFile);
}

const fingerprintsOf = (keys: readonly SecretKey[]): ReadonlySet<string> =>
  new Set(keys.map(({ fingerprint }) => fingerprint));
