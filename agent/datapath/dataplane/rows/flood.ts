import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Flood list rows: the peers that receive a network's broadcast, multicast and unknown unicast frames. */
export const floodRows: RowKind<'flood-put' | 'flood-del'> = {
  encode: {
    'flood-put': ({ network, peer }, code) => ({ op: code('OP_FLOOD_PUT'), a: network, b: peer }),
    'flood-del': ({ network, peer }, code) => ({ op: code('OP_FLOOD_DEL'), a: network, b: peer }),
  },
  key: ({ network, peer }) => `${network} ${peer}`,
  follow: dropRowsOf,
};
