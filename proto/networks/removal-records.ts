/**
 * Replicates the removals of networks (shared-records.ts). A cluster keeps thousands of them for months, so a
 * step handles only those that are due: their records or their entries in the registry have changed, or their
 * announcement or withdrawal is planned. All are due when the live administrators change.
 */
import { toHex } from '../bytes.ts';
import { TABLE } from '../state/interface.ts';
import type { StateNode } from '../state/interface.ts';
import { decodeGone, encodeGone } from '../state/values/network-gone.ts';
import type { GoneNetwork } from '../state/values/network-gone.ts';
import { supersedes } from './last-protection.ts';
import type { NetworkRegistry } from './registry.ts';
import { SharedRecords } from './shared-records.ts';
import type { Announcement, RecordType, SharedRecordsHost } from './shared-records.ts';

export interface RemovalRecordsHost extends SharedRecordsHost {
  readonly state: SharedRecordsHost['state'] & Pick<StateNode, 'claims'>;
}

const ID_BYTES = 16;

const REMOVAL: RecordType<GoneNetwork> = {
  table: TABLE.networkGone,
  decode: (key, value) => (key.length === ID_BYTES ? [toHex(key), decodeGone(value)] : undefined),
  encode: encodeGone,
  authorOf: ({ by }) => by,
  isOutdated: (announced, known) => supersedes(known.protection, announced.protection),
};

export class RemovalRecords {
  readonly #state: RemovalRecordsHost['state'];
  readonly #records: SharedRecords<GoneNetwork>;
  #dueIds = new Set<string>();
  /** The live administrators as of the last step. */
  #administrators: string | undefined;

  constructor(now: number, host: RemovalRecordsHost) {
    this.#state = host.state;
    this.#records = new SharedRecords(now, host, REMOVAL);
  }

  /** Call when the records of a removal have changed. */
  note(id: string): void {
    this.#dueIds.add(id);
  }

  /** Finds the new records that `note` has not reported yet. It visits all records, but decodes none. */
  noteUnread(): void {
    for (const id of this.#records.unreadKeys()) this.note(id);
  }

  /** The announcements of the removals that are due. */
  received(registry: Pick<NetworkRegistry, 'gone'>): Announcement<GoneNetwork>[] {
    const administrators = this.#state.administrators().join();
    if (administrators !== this.#administrators) {
      this.#administrators = administrators;
      this.noteUnread();
      for (const id of registry.gone.keys()) this.note(id);
    }

    return [...this.#dueIds].flatMap((id) =>
      this.#records.decodeClaims(id, this.#state.claims(0, TABLE.networkGone, id)),
    );
  }

  /** Call when the registry has merged `received` and is stored. Returns the time of the next call. */
  publish(now: number, registry: Pick<NetworkRegistry, 'gone' | 'takeChangedRemovals'>): number {
    const changedIds = registry.takeChangedRemovals();
    for (const id of changedIds) this.note(id);

    const known = new Map<string, GoneNetwork>();
    for (const id of this.#dueIds) if (registry.gone.has(id)) known.set(id, registry.gone.get(id)!);
    const received = this.received(registry);
    const nextMs = this.#records.publish(now, known, received);

    // A removal that was refused as too old counts once its network is known, or the clock is corrected.
    const refusedIds = received.map(({ key }) => key).filter((id) => !known.has(id));
    this.#dueIds = new Set([...changedIds, ...refusedIds, ...this.#records.plannedKeys()]);
    return nextMs;
  }

  /** Announces a removal at once, even if this host is not responsible for it. */
  announce(now: number, id: string, gone: GoneNetwork): void {
    this.#records.announce(now, id, gone);
  }
}
