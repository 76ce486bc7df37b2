import type { RowKind } from './kind.ts';

export const networkRows: RowKind<'network-put' | 'network-del'> = {
  encode: {
    'network-put': ({ network, vni, suppress, encrypted }, code) => ({
      op: code('OP_NETWORK_PUT'),
      flags: (suppress ? code('NETWORK_SUPPRESS') : 0) | (encrypted ? code('NETWORK_ENCRYPTED') : 0),
      a: network,
      b: vni,
    }),
    'network-del': ({ network }, code) => ({ op: code('OP_NETWORK_DEL'), a: network }),
  },
  key: ({ network }) => network,
};
