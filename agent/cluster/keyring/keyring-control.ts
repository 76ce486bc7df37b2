import { RING_MAX } from '../../../proto/memberlist/keyring.ts';
import { RotationDriver } from '../../../proto/keyring/rotation-driver.ts';
import type { KeyCommandError } from '../../../proto/keyring/rotation.ts';
import type { SecretKey } from '../../../proto/secret-key.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { parseKey } from '../../platform/config/files/keyring-file.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import type { KeyringEntry } from './schemas.ts';
import type { OperatorKeys } from './gossip-keys.ts';

/**
 * Runs the key rotation: timer, ring file, log, and the operator's commands. Keys are named by fingerprint.
 * Their bytes are only written to the file and, encrypted, to the cluster's state.
 */
export interface KeyringControlOptions {
  readonly keys: OperatorKeys;
  readonly swim: SwimNode;
  readonly state: StateNode;
  /** Called when the keys that this host announces as a member may have changed. */
  readonly onAnnounce: () => void;
  readonly log: Log;
}

/** Maximum delay before the age of the primary key is saved. */
const SAVE_EVERY_MS = 10 * 60_000;
/** Batches changes, which come in bursts while a cluster rotates. */
const SOON_MS = 50;

export class KeyringControl {
  readonly #options: KeyringControlOptions;
  readonly #driver: RotationDriver;
  #timer: NodeJS.Timeout | undefined;
  #savedMs = monotonicMs();
  #primary: string;
  #isClosed = false;

  constructor(options: KeyringControlOptions) {
    this.#options = options;
    const { keys, swim, state } = options;
    const { rotation } = keys;
    this.#primary = rotation.keyring.primary.fingerprint;
    this.#driver = new RotationDriver({ rotation, swim, state, onRing: (now) => this.#save(now) });
    this.#sleep();
  }

  /** Call when keyring records or members have changed. */
  touch(): void {
    if (this.#isClosed) return;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#run(), SOON_MS);
  }

  list(): KeyringEntry[] {
    const { rotation } = this.#driver;
    return rotation.status(this.#driver.holders()).map((key) => {
      return { ...key, missing: [...key.missing], primaryOf: [...key.primaryOf] };
    });
  }

  /** Base64; the error does not quote it. Throws OverlaydError. */
  add(text: string): KeyringEntry {
    const key = parseKey(text.trim(), 'the key');
    return this.#command(key.fingerprint, (rotation) => rotation.add(key));
  }

  /**
   * Adds a key of the operator's file for all hosts. Storing it is repeated until it succeeds. Call
   * `assertRoomFor` first.
   */
  hold(key: SecretKey): void {
    this.#driver.rotation.add(key);
    this.#run();
  }

  use(name: string): KeyringEntry {
    const fingerprint = this.#resolve(name);
    return this.#command(fingerprint, (rotation) => rotation.use(fingerprint));
  }

  remove(name: string): KeyringEntry {
    const fingerprint = this.#resolve(name);
    const before = this.list().find((entry) => entry.fingerprint === fingerprint);
    this.#command(fingerprint, (rotation) => rotation.remove(fingerprint));
    return this.list().find((entry) => entry.fingerprint === fingerprint) ?? { ...before!, state: 'leaving' };
  }

  /** Changes the interval of automatic rotation. */
  setInterval(intervalMs: number): void {
    // Hosts that still gossip unencrypted would miss the new key.
    const isTransition = this.#options.keys.mode === 'transition';
    this.#driver.rotation.intervalMs = isTransition ? Infinity : intervalMs;
    this.touch();
  }

  /**
   * Requests a new key for all hosts as soon as possible, even across a restart. False if rotation is off.
   * Throws OverlaydError.
   */
  renew(): boolean {
    const isOn = this.#driver.renew(monotonicMs());
    if (isOn) this.touch();
    return isOn;
  }

  /** Throws OverlaydError if these keys would not fit. Keys already in the ring take no room. */
  assertRoomFor(keys: readonly SecretKey[]): void {
    const { fingerprints } = this.#driver.rotation.keyring;
    const more = keys.filter(({ fingerprint }) => !fingerprints.includes(fingerprint));
    if (more[0] !== undefined && fingerprints.length + more.length > RING_MAX)
      throw refusal('full', more[0].fingerprint);
  }

  /** Stops without saving, because the keyring has passed to a closed cluster. */
  stop(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  close(): void {
    this.stop();
    try {
      this.#save(monotonicMs());
    } catch (err) {
      this.#options.log.error(
        { err },
        'gossip keys could not be saved; after a restart they are fetched from other hosts again',
      );
    }
  }

  #command(
    fingerprint: string,
    run: (rotation: OperatorKeys['rotation']) => KeyCommandError | undefined,
  ): KeyringEntry {
    const error = this.#driver.command(monotonicMs(), fingerprint, run);
    if (error !== undefined) throw refusal(error, fingerprint);
    this.#run();
    const entry = this.list().find((each) => each.fingerprint === fingerprint);
    return entry ?? { fingerprint, bits: 0, origin: 'hand', state: 'leaving', missing: [], primaryOf: [] };
  }

  /** Resolves a fingerprint or an unambiguous prefix of one. */
  #resolve(name: string): string {
    const known = this.#driver.rotation.keyring.fingerprints;
    const found = known.filter((fingerprint) => fingerprint.startsWith(name.toLowerCase()));
    const [only] = found;
    if (only !== undefined && found.length === 1) return only;
    const what = found.length === 0 ? 'no key matches' : `${found.length} keys match`;
    throw new OverlaydError('OVL_KEY_NOT_FOUND', `${what} ${JSON.stringify(name)}`, {
      hint: `Keys on this host: ${[...known].sort().join(', ')}.`,
      exitCode: 5,
    });
  }

  #run(): void {
    clearTimeout(this.#timer);
    const now = monotonicMs();
    try {
      this.#driver.run(now);
      if (now - this.#savedMs > SAVE_EVERY_MS) this.#saveAge(now);
    } catch (err) {
      if (!(err instanceof OverlaydError)) throw err;
      this.#options.log.error({ err }, 'gossip keys were not changed');
    }
    const { fingerprint } = this.#driver.rotation.keyring.primary;
    if (fingerprint !== this.#primary) {
      this.#options.log.info({ fingerprint }, 'gossip is encrypted with a new primary key');
      this.#primary = fingerprint;
    }
    this.#options.onAnnounce();
    this.#sleep();
  }

  #sleep(): void {
    if (this.#isClosed) return;
    const waitMs = Math.max(SOON_MS, this.#driver.nextDeadline() - monotonicMs());
    this.#timer = setTimeout(() => this.#run(), waitMs);
  }

  #saveAge(now: number): void {
    const { keys, log } = this.#options;
    this.#savedMs = now;
    keys.file.writeLater(keys.rotation.saved(now), (err) => {
      if (err !== undefined) log.warn({ err }, 'the age of the gossip key could not be saved');
    });
  }

  #save(now: number): void {
    const { file, rotation } = this.#options.keys;
    file.write(rotation.saved(now));
    this.#savedMs = now;
  }
}

function refusal(error: KeyCommandError, fingerprint: string): OverlaydError {
  const words: Readonly<Record<KeyCommandError, readonly [message: string, hint: string]>> = {
    unknown: ['does not exist', 'List the keys with "overlayd keyring ls".'],
    primary: [
      'is the primary, or will be next',
      'Switch to another key first: overlayd keyring use FINGERPRINT.',
    ],
    last: [
      'is the last one not created by rotation, and new hosts need it to join',
      'Add another key first: overlayd keyring add.',
    ],
    full: [
      'cannot be added because the keyring is full',
      'Remove unused keys: overlayd keyring remove FINGERPRINT.',
    ],
  };
  const [message, hint] = words[error];
  return new OverlaydError('OVL_KEYRING_REFUSED', `key ${fingerprint} ${message}`, {
    hint,
    exitCode: error === 'unknown' ? 5 : 1,
  });
}
