import type { RowKind } from './kind.ts';

/** Relay rows: each peer's relay id, and the relay through which it is reached. */
export const relayRows: RowKind<'peer-relay'> = {
  encode: {
    'peer-relay': ({ peer, next, id, networks }, code) => {
      return { op: code('OP_PEER_RELAY'), a: peer, b: next, c: id, d: networks };
    },
  },
  key: ({ peer }) => peer,
  follow(removed, rows) {
    if (removed.op !== 'peer-del') return;
    rows.delete(removed.peer);
    // Peers that were reached through the removed relay fall back to the direct path.
    for (const [peer, row] of rows) if (row.next === removed.peer) rows.set(peer, { ...row, next: row.peer });
  },
  // A relay needs its own id before others can be reached through it.
  *order(rows) {
    for (const row of rows.values()) yield { ...row, next: row.peer };
    for (const row of rows.values()) if (row.next !== row.peer) yield row;
  },
};

export const relayRate: RowKind<'relay-rate'> = {
  encode: {
    'relay-rate': ({ perSecond }, code) => {
      return { op: code('OP_CONFIG'), a: code('CONFIG_RELAY_PPS'), b: perSecond };
    },
  },
  key: () => 0,
};
