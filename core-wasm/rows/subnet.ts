/** Commands for the subnets of the cluster's overlay networks. */
import { A, B, IP } from './record';
import { subnetDelete, subnetPut } from '../tables/subnet';

export const OP_SUBNET_PUT: u32 = 28;
export const OP_SUBNET_DEL: u32 = 29;

export function applySubnet(op: u32, at: usize): bool {
  const index = load<u32>(at, A);
  return op == OP_SUBNET_PUT ? subnetPut(index, load<u32>(at, B), at + IP) : subnetDelete(index);
}
