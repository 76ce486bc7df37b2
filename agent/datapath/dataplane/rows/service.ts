import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Service rows: the virtual IPs for load balancing. Their backends are separate rows (backend.ts). */
export const serviceRows: RowKind<'service-put' | 'service-del'> = {
  encode: {
    'service-put': ({ service, network, ip, protocol, port }, code) => {
      return { op: code('OP_SERVICE_PUT'), a: service, b: network, c: protocol * 0x1_0000 + port, ip };
    },
    'service-del': ({ service }, code) => ({ op: code('OP_SERVICE_DEL'), a: service }),
  },
  key: ({ service }) => service,
  follow: dropRowsOf,
};
