import type { RowKind } from './kind.ts';

export const peerRows: RowKind<'peer-put' | 'peer-del'> = {
  encode: {
    'peer-put': ({ peer, addr, port, maxPayload, learn }, code) => ({
      op: code('OP_PEER_PUT'),
      flags: learn ? code('PEER_LEARN') : 0,
      a: peer,
      b: port,
      c: maxPayload,
      ip: addr,
    }),
    'peer-del': ({ peer }, code) => ({ op: code('OP_PEER_DEL'), a: peer }),
  },
  key: ({ peer }) => peer,
};
