import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Forwarding table rows, which map the MACs on other hosts to peers. */
export const fdbRows: RowKind<'fdb-put' | 'fdb-del'> = {
  encode: {
    'fdb-put': ({ network, peer, mac, pinned }, code) => {
      return { op: code('OP_FDB_PUT'), flags: pinned ? code('FDB_STATIC') : 0, a: network, b: peer, mac };
    },
    'fdb-del': ({ network, mac }, code) => ({ op: code('OP_FDB_DEL'), a: network, mac }),
  },
  key: ({ network, mac }) => `${network} ${mac}`,
  follow: dropRowsOf,
};
