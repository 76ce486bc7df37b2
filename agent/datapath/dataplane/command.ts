/** A command for the packet core (see core-exports.ts). Absent fields are written as zero. */
export interface Command {
  readonly op: number;
  readonly flags?: number;
  readonly a?: number;
  readonly b?: number;
  readonly c?: number;
  readonly d?: number;
  /** The MAC as a 48-bit number. */
  readonly mac?: number;
  /** An IP address in text form. */
  readonly ip?: string;
  /** A second IP address in text form. */
  readonly client?: string | undefined;
  /** 16 raw bytes that are written into the record's IP field. */
  readonly raw?: Uint8Array;
}
