/** A simulated member: its identity, its membership entry and its own logs. It stores nothing else. */
import { monotonicMs, wallMs } from '../../agent/platform/base/clock.ts';
import { newSeed, signerOf, verifier } from '../../agent/platform/crypto/ed25519.ts';
import { toHex } from '../../proto/bytes.ts';
import type { Address } from '../../proto/env.ts';
import { TABLE } from '../../proto/state/interface.ts';
import type { Table } from '../../proto/state/interface.ts';
import { OwnLogs } from '../../proto/state/log/own-logs.ts';
import { Owners } from '../../proto/state/log/owners.ts';
import { Store } from '../../proto/state/log/store.ts';
import { Hlc } from '../../proto/state/records/hlc.ts';
import { withDefaults } from '../../proto/state/replica/options.ts';
import { vniOfKeyHex } from '../../proto/state/values/interest.ts';
import type { Update } from '../../proto/state/wire/messages.ts';

export const GOSSIP_PORT = 7946;

export type OwnRecord = readonly [scope: number, table: Table, key: Uint8Array, value: Uint8Array];

export class Member {
  readonly number: number;
  /** It sorts before the daemon's name, so the daemon gets none of the duties of the first members. */
  readonly name: string;
  readonly addr: Address;
  readonly seed = newSeed();
  readonly signer = signerOf(this.seed);
  readonly keyHex = toHex(this.signer.publicKey);
  readonly containerIps: string[] = [];
  epoch = BigInt(wallMs());
  incarnation = 1;
  isUp = false;
  isStarting = false;
  /** The fingerprints of the gossip keys that it announces. */
  keys: readonly string[] = [];
  #logs: OwnLogs;

  constructor(number: number) {
    this.number = number;
    this.name = `crowd-${String(number).padStart(4, '0')}`;
    this.addr = { ip: `10.78.${Math.floor(number / 250)}.${1 + (number % 250)}`, port: GOSSIP_PORT };
    this.#logs = this.#openLogs();
  }

  /** Starts a new epoch with empty logs. */
  beginRun(): void {
    this.epoch = BigInt(wallMs());
    this.#logs = this.#openLogs();
  }

  /** Returns the signed updates. With `isComplete`, each log that has no marker yet gets one. */
  sign(records: readonly OwnRecord[], isComplete: boolean): Update[] {
    const now = monotonicMs();
    for (const record of records) this.#logs.put(now, ...record);
    // A host has a log in each scope in which it is interested, even an empty one.
    for (const [, table, key] of records)
      if (table === TABLE.interest) this.#logs.open(now, vniOfKeyHex(toHex(key))!);
    if (isComplete) this.#logs.handleDeadline(now);
    this.#logs.flushNow(now);
    return Array.from(this.#logs.takeUpdates(now), ({ update }) => update);
  }

  #openLogs(): OwnLogs {
    const config = withDefaults({ node: this.name, epoch: this.epoch, settleMs: 0 });
    const owners = new Owners(this.name, config.deadHoldMs);
    const store = new Store(this.name, owners, config.recordsPerLog, config.ownersPerScope);
    return new OwnLogs(config, store, new Hlc(wallMs), this.signer, verifier);
  }
}
