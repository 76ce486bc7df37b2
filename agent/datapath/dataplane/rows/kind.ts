/** Describes one kind of table row: how its changes are encoded for the core, and how TableMirror stores it for replay. */
import type { Command } from '../command.ts';
import type { TableChange } from '../dataplane.ts';

/** Returns the value of a constant that the core exports. */
export type Code = (name: string) => number;

export type Rows<Change> = Map<string | number, Change>;

export interface RowKind<Op extends TableChange['op'] = TableChange['op']> {
  /** For each operation, the function that encodes a change as a command for the core. */
  readonly encode: { readonly [O in Op]: (change: ChangeOf<O>, code: Code) => Command };
  /** Returns the key of the row that a change applies to. */
  key(change: ChangeOf<Op>): string | number;
  /** Returns the key of a second row, for a removal that deletes two rows. */
  alsoRemoved?(change: ChangeOf<Op>): string | number;
  /** Applies the side effects that removing a network, peer or service has on these rows in the core. */
  follow?(removed: TableChange, rows: Rows<ChangeOf<Op>>): void;
  /** Returns the rows in the order in which they must be replayed. The default is insertion order. */
  order?(rows: Rows<ChangeOf<Op>>): Iterable<TableChange>;
}

export type ChangeOf<Op extends TableChange['op']> = Extract<TableChange, { readonly op: Op }>;

/** Removes the rows that refer to the removed network, peer or service. */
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
