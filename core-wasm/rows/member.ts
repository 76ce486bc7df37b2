/** Members of services. */
import { A, B, C, D, FLAGS, IP } from './record';
import { memberForget, memberPut } from '../tables/member';
import { networkExists } from '../tables/network';
import { SERVICE_MAX } from '../memory/layout';
import { serviceExists } from '../tables/service';

export const OP_MEMBER_PUT: u32 = 26;
export const OP_MEMBER_DEL: u32 = 27;

export function applyMember(op: u32, at: usize): bool {
  const service = load<u32>(at, A);
  const member = load<u32>(at, B);
  const network = load<u32>(at, C);
  if (op == OP_MEMBER_PUT) {
    if (!serviceExists(service) || !networkExists(network)) return false;
    return memberPut(service, member, network, at + IP, load<u32>(at, D), load<u16>(at, FLAGS));
  }
  if (op != OP_MEMBER_DEL || service >= SERVICE_MAX) return false;
  memberForget(service, member);
  return true;
}
