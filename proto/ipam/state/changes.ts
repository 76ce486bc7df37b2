/** Tracks the changes of a host's state in a pool. */
export class Changes {
  /** Counts changes of any kind, for loops that run until nothing changes. */
  version = 0;
  /** There are unsaved changes, which must be on disk before they are announced. */
  isDirty = true;

  /** Marks a change that is not saved. */
  note(): void {
    this.version++;
  }

  /** Marks a change that must be saved. */
  touch(): void {
    this.isDirty = true;
    this.version++;
  }
}
