/**
 * Runs the gossip keys of a closed cluster: timer, key file and log. The operator can list these keys, but
 * not change them.
 */
import { ClusterKeysDriver } from '../../../proto/keyring/cluster-keys-driver.ts';
import type { ClusterKeysParts } from '../../../proto/keyring/cluster-keys-driver.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { sha256 } from '../../platform/crypto/aes-gcm.ts';
import type { ClusterRingFile } from './cluster-ring-file.ts';
import type { KeyringEntry } from './schemas.ts';

export interface ClusterKeysOptions extends Omit<ClusterKeysParts, 'onRing' | 'rng' | 'sha256'> {
  readonly file: ClusterRingFile;
  /** Called after commands on `swim`. */
  readonly onAnnounce: () => void;
  readonly log: Log;
}

export class ClusterKeysControl {
  readonly #options: ClusterKeysOptions;
  readonly #driver: ClusterKeysDriver;
  readonly #stop: () => void;
  #primary: string | undefined;
  readonly #deferredRun = new CoalescedTask(() => this.#run());
  #isSaved = true;
  #isAdoptionFailing = false;

  constructor(options: ClusterKeysOptions) {
    this.#options = options;
    const onRing = (now: number): void => this.#save(now);
    this.#driver = new ClusterKeysDriver({ ...options, onRing, rng: systemRng(), sha256 });
    this.#primary = options.ring.keyring.fingerprints[0];
    this.#stop = everySeconds(1, () => this.#run());
  }

  /** Deferred, because the enrolment protocol must not be entered from its own callbacks. */
  runSoon(): void {
    this.#deferredRun.schedule();
  }

  #run(): void {
    const now = monotonicMs();
    if (!this.#isSaved) this.#save(now);
    try {
      this.#driver.run(now);
    } catch (err) {
      if (!(err instanceof OverlaydError)) throw err;
      if (!this.#isAdoptionFailing) this.#options.log.error({ err }, 'the adoption cannot be finished yet');
      this.#isAdoptionFailing = true;
    }
    this.#options.onAnnounce();
  }

  give(now: number, isWelcome?: boolean): Uint8Array {
    const bytes = this.#driver.give(now, isWelcome);
    this.#options.onAnnounce();
    return bytes;
  }

  take(now: number, bytes: Uint8Array, peer: string): void {
    if (!this.#driver.take(now, bytes, peer))
      this.#options.log.warn({ peer }, 'another member sent malformed gossip keys');
    this.#options.onAnnounce();
  }

  list(): KeyringEntry[] {
    return this.#options.ring.status(this.#driver.view()).map((key) => {
      return { ...key, missing: [...key.missing], primaryOf: [...key.primaryOf] };
    });
  }

  oldKeyHolders(): string[] {
    return this.#options.ring.oldKeyHolders(this.#driver.view());
  }

  add(): never {
    throw refusal();
  }

  use(): never {
    throw refusal();
  }

  remove(): never {
    throw refusal();
  }

  setInterval(intervalMs: number): void {
    this.#options.ring.intervalMs = intervalMs;
  }

  /** A revocation makes all existing keys unusable, so the cluster always creates a new key. */
  renew(): boolean {
    return true;
  }

  close(): void {
    this.#stop();
    void this.#deferredRun.close();
  }

  /** A key that cannot be saved is used anyway: a host that loses it fetches it again. */
  #save(now: number): void {
    const { file, ring, log } = this.#options;
    const [fingerprint] = ring.keyring.fingerprints;
    if (fingerprint !== undefined && fingerprint !== this.#primary)
      log.info({ fingerprint }, 'gossip is encrypted with a new primary key');
    this.#primary = fingerprint;

    const isRetry = !this.#isSaved;
    this.#isSaved = true;
    file.writeLater(ring.saved(now), (err) => {
      this.#isSaved = err === undefined;
      if (err !== undefined && !isRetry)
        log.error({ err }, 'gossip keys could not be saved; after a restart they are fetched again');
    });
  }
}

function refusal(): OverlaydError {
  return new OverlaydError('OVL_KEYRING_REFUSED', 'a closed cluster manages its gossip keys itself', {
    hint: 'Keys change at the interval of the setting "gossip-rekey-interval", and when a host is removed with "overlayd peers rm HOST".',
  });
}
