import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Neighbour rows, which map IP addresses to MACs so that the core can answer ARP and neighbour discovery. */
export const neighbourRows: RowKind<'neighbour-put' | 'neighbour-del'> = {
  encode: {
    'neighbour-put': ({ network, ip, mac, isSure }, code) => {
      return {
        op: code('OP_NEIGHBOUR_PUT'),
        flags: isSure ? 0 : code('NEIGHBOUR_STALE'),
        a: network,
        ip,
        mac,
      };
    },
    'neighbour-del': ({ network, ip, mac }, code) => {
      return { op: code('OP_NEIGHBOUR_DEL'), a: network, ip, mac };
    },
  },
  key: ({ network, ip }) => `${network} ${ip}`,
  follow: dropRowsOf,
};
