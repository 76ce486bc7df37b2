import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Backend rows: the containers over which a service's connections are load-balanced. */
export const backendRows: RowKind<'member-put' | 'member-del'> = {
  encode: {
    'member-put': ({ service, member, network, ip, port, isDraining }, code) => {
      const flags = isDraining ? code('BACKEND_DRAINING') : 0;
      return { op: code('OP_BACKEND_PUT'), flags, a: service, b: member, c: network, d: port, ip };
    },
    'member-del': ({ service, member }, code) => ({ op: code('OP_BACKEND_DEL'), a: service, b: member }),
  },
  key: ({ service, member }) => service * 256 + member,
  follow: dropRowsOf,
};
