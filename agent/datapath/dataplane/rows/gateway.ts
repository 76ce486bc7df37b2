import { isIPv4 } from 'node:net';
import { dropRowsOf } from './kind.ts';
import type { RowKind } from './kind.ts';

/** Gateway rows, which make this host the router of a network. There is one row per address family. */
export const gatewayRows: RowKind<'gateway-put' | 'gateway-del'> = {
  encode: {
    'gateway-put': ({ network, subnet, address, isReserved, hasEgress, isRouted }, code) => {
      const flags =
        (hasEgress ? code('GATEWAY_EGRESS') : 0) |
        (isReserved ? code('GATEWAY_RESERVED') : 0) |
        (isRouted === true ? code('GATEWAY_ROUTED') : 0);
      const prefix = Number(subnet.slice(subnet.indexOf('/') + 1));
      return { op: code('OP_GATEWAY_PUT'), flags, a: network, b: prefix, ip: address };
    },
    'gateway-del': ({ network }, code) => ({ op: code('OP_GATEWAY_DEL'), a: network }),
  },
  key: (change) =>
    change.op === 'gateway-put' ? keyOf(change.network, isIPv4(change.address)) : keyOf(change.network, true),
  alsoRemoved: ({ network }) => keyOf(network, false),
  follow: dropRowsOf,
};

const keyOf = (network: number, isFour: boolean): string => `${network} ${isFour ? 4 : 6}`;
