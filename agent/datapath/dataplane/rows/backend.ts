import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Backend rows: the containers over which a service's connections are load-balanced. */
export const backendRows: RowKind<'backend-put' | 'backend-del'> = {
  encode: {
    'backend-put': ({ service, backend, network, ip, port, isDraining }, code) => {
      const flags = isDraining ? code('BACKEND_DRAINING') : 0;
      return { op: code('OP_BACKEND_PUT'), flags, a: service, b: backend, c: network, d: port, ip };
    },
    'backend-del': ({ service, backend }, code) => ({ op: code('OP_BACKEND_DEL'), a: service, b: backend }),
  },
  key: ({ service, backend }) => service * 256 + backend,
  follow: dropRowsOf,
};
