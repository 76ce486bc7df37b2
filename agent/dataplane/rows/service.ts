import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Addresses that stand for many containers: their members are rows of their own (member.ts). */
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
