/**
 * Which member of a service gets a new flow: the one with the highest hash of itself and the client (rendezvous hashing, Thaler and
 * Ravishankar 1998). All hosts choose alike, and who comes or goes concerns no flow of the others.
 */
import {
  BALANCED_REFUSED,
  BALANCED_REFUSED_ONCE,
  balancedByMember,
  balancedHas,
  balancedMark,
  balancedMemberIs,
  memberPort as portOfMember,
} from '../tables/balanced';
import { flowFind, flowForget, flowIsBusy, flowKey, flowsExist } from '../tables/flow';
import { kind } from './flow-key';
import {
  firstMember,
  memberHasRefused,
  memberHigh,
  memberIsDraining,
  memberLow,
  memberMarkRefused,
  memberNetwork,
  memberPort,
  nextMember,
} from '../tables/member';
import { neighbourFind, neighbourIsLocal, neighbourPort } from '../tables/neighbour';
import { networkVni } from '../tables/network';
import { sourceHigh, sourceLow } from './packet';
import { HOST_PORT } from '../memory/layout';
import { PORT_HAIRPIN, portHas, portNetwork } from '../tables/port';
import { spread } from '../memory/bytes';

/** Whoever doesn't refuse outweighs all that do. */
const SERVES: u64 = 1 << 63;

/**
 * For the client's packet that packet.ts has read, from `port`; `ports` as they stand in it. `row`: the client's flow until now, or 0;
 * `isRefused`: by its member. Returns the member, or 0.
 */
export function chooseMember(service: usize, port: u32, ports: u32, row: usize, isRefused: bool): usize {
  const client = spread(spread(spread(sourceHigh) ^ sourceLow) ^ ((ports & 0xffff) as u64));
  let best: usize = 0;
  let most: u64 = 0;
  for (let member = firstMember(service); member; member = nextMember(member)) {
    if (memberIsDraining(member)) continue;
    const place = spread(memberHigh(member) ^ (memberPort(member) as u64)) ^ memberLow(member);
    const standing = memberHasRefused(member, portAsked(member, ports)) ? 0 : SERVES;
    const weight = (spread(client ^ spread(place)) >> 1) | standing;
    if (best && weight <= most) continue;
    if (isRefused && balancedMemberIs(row, memberHigh(member), memberLow(member))) continue;
    if (!isReached(member, port) || isTaken(member, port, ports, row)) continue;
    best = member;
    most = weight;
  }
  return best;
}

/** As in packets. */
export function portAsked(member: usize, ports: u32): u32 {
  return memberPort(member) ? memberPort(member) : ports >> 16;
}

export function isClient(member: usize): bool {
  return memberLow(member) == sourceLow && memberHigh(member) == sourceHigh;
}

/** What macvlan containers answer each other in bridge mode does not come by here. */
function isReached(member: usize, port: u32): bool {
  if (port == HOST_PORT) return true;
  const network = portNetwork(port);
  if (memberNetwork(member) != network) return false;
  if (isClient(member) || portHas(port, PORT_HAIRPIN)) return true;
  const neighbour = neighbourFind(network, memberHigh(member), memberLow(member));
  return !neighbour || !neighbourIsLocal(neighbour) || neighbourPort(neighbour) != port;
}

/** The client has another flow with the same ports at both ends, to another service or by another host: their answers would be one. */
function isTaken(member: usize, port: u32, ports: u32, row: usize): bool {
  const isHost = port == HOST_PORT;
  const vni = networkVni(memberNetwork(member));
  const both = (ports & 0xffff) | (portAsked(member, ports) << 16);
  flowKey(isHost ? 0 : vni, kind, both, sourceHigh, sourceLow, memberHigh(member), memberLow(member));
  const other = balancedByMember(isHost, vni);
  if (other && other != row) {
    if (flowIsBusy(other)) return true;
    flowForget(other);
  }
  if (!isHost || !flowsExist()) return false;
  flowKey(vni, kind, rotl<u32>(both, 16), memberHigh(member), memberLow(member), sourceHigh, sourceLow);
  const byOther = flowFind();
  return byOther != 0 && flowIsBusy(byOther);
}

/**
 * The flow's member has refused it. True: another one is to be asked in its place. One that is about to stop may be followed by the next;
 * else the second refusal counts, for then it is the service's.
 */
export function passOver(service: usize, row: usize): bool {
  let isStaying: bool = false;
  let hasOther: bool = false;
  for (let member = firstMember(service); member; member = nextMember(member)) {
    if (memberIsDraining(member)) continue;
    if (!balancedMemberIs(row, memberHigh(member), memberLow(member))) hasOther = true;
    else {
      isStaying = true;
      memberMarkRefused(member, portOfMember(row));
    }
  }
  // The same member may refuse several packets before the client's next one is led elsewhere.
  if (!isStaying || balancedHas(row, BALANCED_REFUSED)) return hasOther;
  if (balancedHas(row, BALANCED_REFUSED_ONCE)) return false;
  balancedMark(row, BALANCED_REFUSED_ONCE);
  return hasOther;
}
