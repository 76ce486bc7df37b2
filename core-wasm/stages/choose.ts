/**
 * Which member of a service gets a new flow: the one with the highest hash of itself and the client (rendezvous hashing, Thaler and
 * Ravishankar 1998). All hosts choose alike, and who comes or goes concerns no flow of the others.
 */
import { balancedByMember, balancedMemberIs } from '../tables/balanced';
import { flowFind, flowForget, flowIsBusy, flowKey, flowsExist } from '../tables/flow';
import { kind } from './flow-key';
import {
  firstMember,
  memberHasRefused,
  memberHigh,
  memberIsDraining,
  memberLow,
  memberNetwork,
  memberPort,
  nextMember,
} from '../tables/member';
import { neighbourFind, neighbourIsLocal, neighbourPort } from '../tables/neighbour';
import { networkVni } from '../tables/network';
import { sourceHigh, sourceLow } from './packet';
import { HOST_PORT } from '../memory/layout';
import { PORT_HAIRPIN, portHas, portNetwork } from '../tables/port';
import { PROTOCOL_TCP } from '../formats/tcp';
import { spread } from '../memory/bytes';

/** Backends without a recent refusal rank above those with one. */
const SERVES: u64 = 1 << 63;
/** Backends that the client's socket does not already use for another service rank next. */
const UNSHARED: u64 = 1 << 62;

/**
 * Chooses the backend for the client's packet that packet.ts has read, and returns 0 if there is none. `ports` are as in the packet.
 * `row` is the client's flow until now, or 0. If `isLeaving`, the backend of that flow is left out, and the ranking starts below it,
 * so that a flow that is refused again and again tries all backends.
 */
export function chooseMember(service: usize, port: u32, ports: u32, row: usize, isLeaving: bool): usize {
  const client = spread(spread(spread(sourceHigh) ^ sourceLow) ^ ((ports & 0xffff) as u64));
  const left = isLeaving ? memberOfFlow(service, row) : 0;
  const start = left ? hashOf(client, left) : 0;
  let best: usize = 0;
  let most: u64 = 0;
  for (let member = firstMember(service); member; member = nextMember(member)) {
    if (memberIsDraining(member)) continue;
    const standing = memberHasRefused(member, portAsked(member, ports)) ? 0 : SERVES;
    let weight = ((hashOf(client, member) - start) >> 2) | standing | UNSHARED;
    if (best && weight <= most) continue;
    if (isLeaving && balancedMemberIs(row, memberHigh(member), memberLow(member))) continue;
    if (!isReached(member, port) || isUsedViaOtherHost(member, port, ports)) continue;
    const other = flowWithSameReplies(member, port, ports, row);
    if (other && flowIsBusy(other)) {
      weight &= ~UNSHARED;
      if (kind == PROTOCOL_TCP || (best && weight <= most)) continue;
    }
    best = member;
    most = weight;
  }
  return best;
}

function hashOf(client: u64, member: usize): u64 {
  return spread(
    client ^ spread(spread(memberHigh(member) ^ (memberPort(member) as u64)) ^ memberLow(member)),
  );
}

function memberOfFlow(service: usize, row: usize): usize {
  let member = firstMember(service);
  while (member && !balancedMemberIs(row, memberHigh(member), memberLow(member))) member = nextMember(member);
  return member;
}

/**
 * The backend that is the client itself, in any state, or 0. It gets the flows that no other backend takes. Otherwise, replicas whose
 * health check connects to their own service would never become healthy.
 */
export function ownMember(service: usize, port: u32): usize {
  if (port == HOST_PORT) return 0;
  let member = firstMember(service);
  while (member && !isClient(member)) member = nextMember(member);
  return member;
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

/** The client's other flow, through another service, that has the same backend and ports and therefore the same replies; or 0. */
function flowWithSameReplies(member: usize, port: u32, ports: u32, row: usize): usize {
  const isHost = port == HOST_PORT;
  const vni = networkVni(memberNetwork(member));
  const both = (ports & 0xffff) | (portAsked(member, ports) << 16);
  flowKey(isHost ? 0 : vni, kind, both, sourceHigh, sourceLow, memberHigh(member), memberLow(member));
  const other = balancedByMember(isHost, vni);
  return other == row ? 0 : other;
}

/** Ends such a flow, so that the backend's replies go to the flow that is about to begin. */
export function takeReplies(member: usize, port: u32, ports: u32, row: usize): void {
  const other = flowWithSameReplies(member, port, ports, row);
  if (other) flowForget(other);
}

/** True if an outside client has a connection with the same ports to this backend through another ingress host. */
function isUsedViaOtherHost(member: usize, port: u32, ports: u32): bool {
  if (port != HOST_PORT || !flowsExist()) return false;
  const both = portAsked(member, ports) | (ports << 16);
  const vni = networkVni(memberNetwork(member));
  flowKey(vni, kind, both, memberHigh(member), memberLow(member), sourceHigh, sourceLow);
  const other = flowFind();
  return other != 0 && flowIsBusy(other);
}
