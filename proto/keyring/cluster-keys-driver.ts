/** Connects the gossip keys of a closed cluster to gossip membership and to the enrolment protocol. */
import { WireError } from '../bytes.ts';
import type { EnrolmentNode } from '../enrolment/interface.ts';
import type { Rng } from '../env.ts';
import { memoized } from '../maps.ts';
import type { Sha256 } from '../secret-key.ts';
import type { SwimNode } from '../swim/interface.ts';
import { CAPABILITY, announcedKeys, decodeMeta, encodeMeta } from '../swim/meta.ts';
import { isUp } from '../swim/peer.ts';
import { decodeClusterKeys, encodeClusterKeys } from './cluster-key.ts';
import { slowdownOf } from './cluster-ring.ts';
import type { ClusterRing, ClusterView } from './cluster-ring.ts';
import { KeyRequests } from './key-requests.ts';

export type ClusterMembers = Pick<
  EnrolmentNode,
  'phase' | 'cluster' | 'revokedHash' | 'members' | 'sync' | 'finishAdoption'
>;

export interface ClusterKeysParts {
  readonly ring: ClusterRing;
  readonly swim: Pick<SwimNode, 'self' | 'member' | 'version' | 'setMeta' | 'isCautious'>;
  /** undefined until the enrolment protocol runs. */
  readonly enrolment: () => ClusterMembers | undefined;
  /** Called when the ring has changed, so that it can be stored before it is announced. */
  readonly onRing: (now: number) => void;
  readonly rng: Rng;
  readonly sha256: Sha256;
}

const liveOf = memoized((members: ClusterView['members']) => members.filter(({ isLive }) => isLive));

export class ClusterKeysDriver {
  readonly #parts: ClusterKeysParts;
  readonly #requests: KeyRequests;
  #basis: string | undefined;
  #savedVersion: number;
  #cached: { version: number; admitted: unknown; members: ClusterView['members'] } | undefined;

  constructor(parts: ClusterKeysParts) {
    this.#parts = parts;
    this.#requests = new KeyRequests(parts.rng);
    this.#savedVersion = parts.ring.version;
  }

  /** Call every second. Throws what `finishAdoption` throws; the next call tries again. */
  run(now: number): void {
    const { ring, swim } = this.#parts;
    const view = this.view();
    this.#step(now, view);
    const enrolment = this.#parts.enrolment();
    if (enrolment === undefined || !view.isMember) return;
    if (view.basis !== this.#basis) this.#requests.reset();
    this.#basis = view.basis;
    const live = swim.self.state === 'left' ? [] : liveOf(view.members);
    this.#requests.run(
      now,
      ring.keyring.fingerprints,
      live,
      (name) => enrolment.sync(now, { name }),
      slowdownOf(view),
    );
    if (enrolment.phase === 'adopting' && ring.adoption === undefined) enrolment.finishAdoption(now);
  }

  /** Encodes the keys to send to a member that agrees with this host about members and revoked keys. */
  give(now: number, isWelcome = false): Uint8Array {
    const view = this.view();
    const keys = this.#parts.ring.give(now, view, isWelcome);
    this.#step(now, view);
    return encodeClusterKeys(keys);
  }

  /** Adds the keys that `give` returned on the member `from`. Returns false if the bytes are malformed. */
  take(now: number, bytes: Uint8Array, from: string): boolean {
    const { ring, sha256 } = this.#parts;
    const view = this.view();
    try {
      ring.take(now, decodeClusterKeys(bytes, sha256), view, from);
    } catch (error) {
      if (error instanceof WireError) return false;
      throw error;
    }
    this.#requests.answered(from);
    this.#step(now, view);
    return true;
  }

  view(): ClusterView {
    const { swim } = this.#parts;
    const enrolment = this.#parts.enrolment();
    if (enrolment?.cluster === undefined) return { basis: undefined, isMember: false, members: [] };
    const admitted = enrolment.members();
    if (this.#cached?.version !== swim.version || this.#cached.admitted !== admitted) {
      const self = swim.self.name;
      const names = [...admitted.keys()].filter((name) => name !== self);
      const members = names.map((name) => {
        const member = swim.member(name);
        const isLive = member !== undefined && isUp(member);
        return { name, isLive, keys: (member && announcedKeys(member.meta)) ?? [] };
      });
      this.#cached = { version: swim.version, admitted, members };
    }
    const isMember = enrolment.phase === 'member' || enrolment.phase === 'adopting';
    return {
      basis: enrolment.cluster.id + enrolment.revokedHash,
      isMember,
      members: this.#cached.members,
      isCautious: swim.isCautious,
    };
  }

  #step(now: number, view: ClusterView): void {
    const { ring, swim, onRing } = this.#parts;
    ring.step(now, view);
    if (ring.version !== this.#savedVersion) onRing(now);
    this.#savedVersion = ring.version;
    const meta = decodeMeta(swim.self.meta);
    if (meta === undefined) return;
    const capabilities = (meta.capabilities ?? 0) | (ring.adoption === undefined ? CAPABILITY.closed : 0);
    const keys = ring.keyring.fingerprints;
    // The order is only shown to users, so it can wait for the deletion of an unfit key, 10 s later.
    const textOf = (list: readonly string[]): string =>
      (ring.adoption === undefined && ring.isRenewing(view) ? list.toSorted() : list).join();
    if (capabilities !== meta.capabilities || textOf(keys) !== textOf(meta.keys ?? []))
      swim.setMeta(now, encodeMeta({ ...meta, capabilities, keys }));
  }
}
