/** A kind of table row: how it is written for the core, and how it is kept for workers that start later. */
import type { Command } from '../command.ts';
import type { TableChange } from '../dataplane.ts';

/** Value of a constant that the core exports. */
export type Code = (name: string) => number;

export type Rows<Change> = Map<string | number, Change>;

export interface RowKind<Op extends TableChange['op'] = TableChange['op']> {
  /** Its changes, as records of the core's command ring. */
  readonly encode: { readonly [O in Op]: (change: ChangeOf<O>, code: Code) => Command };
  /** Which row a change is about. */
  key(change: ChangeOf<Op>): string | number;
  /** Where a removal is about two rows: the other one. */
  alsoRemoved?(change: ChangeOf<Op>): string | number;
  /** Changes these rows as the core does when a network, a peer or a service is removed. */
  follow?(removed: TableChange, rows: Rows<ChangeOf<Op>>): void;
  /** The rows in the order in which a core takes them; by default as they came. */
  order?(rows: Rows<ChangeOf<Op>>): Iterable<TableChange>;
}

export type ChangeOf<Op extends TableChange['op']> = Extract<TableChange, { readonly op: Op }>;

/** Removes the rows that name the removed network, peer or service. */
export function dropRowsOf<Change extends Owned>(removed: TableChange, rows: Rows<Change>): void {
  for (const [key, { network, peer, service }] of rows as Rows<Owned>) {
    if (
      (removed.op === 'network-del' && network === removed.network) ||
      (removed.op === 'peer-del' && peer === removed.peer) ||
      (removed.op === 'service-del' && service === removed.service)
    )
      rows.delete(key);
  }
}

interface Owned {
  readonly op: string;
  readonly network?: number;
  readonly peer?: number;
  readonly service?: number;
}
