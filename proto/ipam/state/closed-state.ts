/** The state of the protocol of closed clusters, whose rules are in ../closed/. */
import type { AllocationRecord, CensusMark, Lineage } from '../allocation.ts';
import type { Block } from '../block.ts';
import type { Members } from '../members.ts';
import type { Changes } from './changes.ts';
import type { Release, SavedPool } from './saved.ts';

export class ClosedState {
  /** The allocation has no lease (independence.ts). */
  isLeaseless = false;
  readonly released = new Map<string, Release>();
  /** The entries of `allocation.takenOver` that no member needs, oldest first. */
  prunable: number[] = [];
  /** A block that this host has lost, although its Docker still allocates from it (regaining.ts). */
  formerDocker: Block | undefined;
  /** This host's share of a network that it has created, until all members know the network (twins.ts). */
  share: Block | undefined;
  /** The pool that the cluster had at this host's admission, until this host has an allocation. */
  expected: Lineage | undefined;

  // The fields from here on are not saved.
  /** Undefined in an open cluster, and if `--range-lease` is set. */
  members: Members | undefined;
  /**
   * The blocks of a leaseless allocation that no live member claims too. Undefined while this host waits for
   * news.
   */
  available: readonly Block[] | undefined;
  /** The `share`, while a member may have a twin. */
  preferred: Block | undefined;
  census: CensusMark | undefined;
  wantsRelease = false;
  readonly #changes: Changes;

  constructor(changes: Changes, saved: SavedPool | undefined) {
    this.#changes = changes;
    this.isLeaseless = saved?.isLeaseless ?? false;
    this.prunable = [...(saved?.prunable ?? [])];
    this.formerDocker = saved?.formerDocker;
    this.share = saved?.share;
    this.expected = saved?.expected;
    for (const [name, release] of saved?.released ?? []) this.released.set(name, release);
  }

  toSave(): Pick<SavedPool, 'isLeaseless' | 'released' | 'prunable' | 'formerDocker' | 'share' | 'expected'> {
    const { isLeaseless, released, prunable, formerDocker, share, expected } = this;
    return {
      ...(isLeaseless && { isLeaseless }),
      ...(released.size > 0 && { released: new Map(released) }),
      ...(prunable.length > 0 && { prunable: [...prunable] }),
      ...(formerDocker && { formerDocker }),
      ...(share && { share }),
      ...(expected && { expected }),
    };
  }

  hasReleased(name: string, { incarnation, allocation }: AllocationRecord): boolean {
    const release = this.released.get(name);
    return release?.incarnation === incarnation && release.rev >= allocation.rev;
  }

  setAvailable(blocks: readonly Block[] | undefined): void {
    const isAt = ({ base, bits }: Block, i: number): boolean =>
      this.available?.[i]?.base === base && this.available[i].bits === bits;
    if (blocks?.length === this.available?.length && (blocks?.every(isAt) ?? true)) return;
    this.available = blocks;
    this.#changes.note();
  }

  setWantsRelease(wantsRelease: boolean): void {
    if (wantsRelease !== this.wantsRelease) this.#changes.note();
    this.wantsRelease = wantsRelease;
  }

  setCensus(mark: CensusMark): void {
    this.census = mark;
    this.#changes.note();
  }

  reset(): void {
    this.isLeaseless = false;
    this.available = undefined;
    this.wantsRelease = false;
    this.census = undefined;
    this.prunable = [];
    this.share = this.preferred = undefined;
  }
}
