import { TABLE } from '../state/interface.ts';
import type { StateNode } from '../state/interface.ts';
import { fromHex, toHex } from '../bytes.ts';
import type { SwimNode } from '../swim/interface.ts';
import { decodeMeta, encodeMeta } from '../swim/meta.ts';
import { isUp } from '../swim/peer.ts';
import type { KeyHolder } from './recent-primaries.ts';
import type { Rotation } from './rotation.ts';

/**
 * Connects key rotation to membership and state: reads the keys that members announce and the keyring records, writes
 * our records, and announces our keys.
 */
const EVERY_MS = 2000;

export interface RotationDriverParts {
  readonly rotation: Rotation;
  readonly swim: SwimNode;
  readonly state: StateNode;
  /** The keyring changed: store it before other hosts learn of it. */
  readonly onRing: (now: number) => void;
}

export class RotationDriver {
  readonly rotation: Rotation;
  readonly #parts: RotationDriverParts;
  /** Version of the keyring that was stored last. */
  #keptVersion: number;
  #nextMs = 0;

  constructor(parts: RotationDriverParts) {
    this.rotation = parts.rotation;
    this.#parts = parts;
    this.#keptVersion = parts.rotation.keyring.version;
  }

  nextDeadline(): number {
    return this.#nextMs;
  }

  /** Requests a new key as soon as possible. The request is stored when this returns. False if rotation is off. */
  renew(now: number): boolean {
    const isOn = this.rotation.renew();
    if (isOn) this.#parts.onRing(now);
    return isOn;
  }

  /** Call at the deadline, and when keys or members have changed. */
  run(now: number): void {
    const { rotation, swim, state, onRing } = this.#parts;
    this.#nextMs = now + EVERY_MS;
    const records = Array.from(state.records(0, TABLE.keyring), ({ owner, key, value }) => {
      return { owner, fingerprint: toHex(key), value };
    });
    for (const { name } of state.bans()) rotation.forgetHost(name);
    const writes = rotation.step(now, { members: this.holders(), records });
    const { version, fingerprints } = rotation.keyring;
    if (version !== this.#keptVersion || writes.length > 0) onRing(now);
    this.#keptVersion = version;
    for (const { fingerprint, value } of writes) {
      const key = fromHex(fingerprint);
      if (value === undefined) state.delete(now, 0, TABLE.keyring, key);
      else state.put(now, 0, TABLE.keyring, key, value);
    }
    const meta = decodeMeta(swim.self.meta);
    if (meta === undefined || meta.keys?.join() === fingerprints.join()) return;
    swim.setMeta(now, encodeMeta({ ...meta, keys: fingerprints }));
  }

  /** The other overlayd members and the keys that they announce. */
  holders(): KeyHolder[] {
    const { swim } = this.#parts;
    return swim.members().flatMap(({ name, meta, state }) => {
      const decoded = name === swim.self.name ? undefined : decodeMeta(meta);
      if (decoded === undefined) return [];
      return [{ name, isLive: isUp({ state }), keys: decoded.keys ?? [] }];
    });
  }
}
