import type { RowKind } from './kind.ts';

/** The subnets of the cluster's overlay networks (core-wasm/tables/subnet.ts). */
export const subnetRows: RowKind<'subnet-put' | 'subnet-del'> = {
  encode: {
    'subnet-put': ({ index, subnet }, code) => {
      const [ip = '', prefix] = subnet.split('/');
      return { op: code('OP_SUBNET_PUT'), a: index, b: Number(prefix), ip };
    },
    'subnet-del': ({ index }, code) => ({ op: code('OP_SUBNET_DEL'), a: index }),
  },
  key: ({ index }) => index,
};
