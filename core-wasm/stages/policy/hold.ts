/**
 * Reports the verdict of a connection's first packet, and keeps a copy of a denied one (tables/held.ts).
 *
 * Under audit, a short job could end before its rules are known, and its connections could never be judged.
 * So its SYNs are held too. No other packet is, because only TCP repeats what the copy fails to deliver.
 */
import { PROTOCOL_TCP } from '../../formats/tcp';
import { GSO_NONE } from '../../formats/vnet';
import { VERDICT_DENIED, reportVerdict } from '../../rings/verdict';
import { CONNECTION_REMOTE } from '../../tables/connection-state';
import { HELD_FRAME_MAX, heldAdd, heldNextTicket } from '../../tables/held';
import { policyDelayLeft } from '../../tables/policy';
import { REPORT_NEW, verdictOf } from '../../tables/verdict-sums';
import { Action, OUTPUT_FLOOD } from '../action';
import { NO_PORT, PACKET, Packet } from '../parse/packet';

/** The main thread waits half as long. */
const DENIED_MS: i32 = 10_000;

/** The port that has held the current frame before. Its second denial is final. */
let retriedAt: u32 = NO_PORT;

export function setRetriedAt(port: u32): void {
  retriedAt = port;
}

/**
 * Reports the key's connection, and returns true if the packet is held. A verdict above the rate limit
 * holds nothing, which bounds the copying.
 */
export function reportFirstPacket(
  action: Action,
  key: usize,
  port: u32,
  isIncoming: bool,
  outcome: u32,
): bool {
  const lifeMs = verdictOf(outcome) == VERDICT_DENIED ? DENIED_MS : isIncoming ? 0 : delayOf(PACKET, port);
  const isHeld = lifeMs > 0 && mayHold(PACKET, action, port, isIncoming);
  const isReported = reportVerdict(key, port, REPORT_NEW, isIncoming, outcome, isHeld ? heldNextTicket() : 0);
  if (isHeld && isReported) hold(PACKET, key, port, lifeMs);
  return isHeld && isReported;
}

function delayOf(packet: Packet, port: u32): i32 {
  return packet.tuple.protocol == PROTOCOL_TCP ? policyDelayLeft(port) : 0;
}

/** A flooded frame has reached other ports already, and a fragment is useless without the others. */
function mayHold(packet: Packet, action: Action, port: u32, isIncoming: bool): bool {
  if (port == retriedAt || (isIncoming && action.output == OUTPUT_FLOOD)) return false;
  return packet.length <= HELD_FRAME_MAX && packet.gsoType == GSO_NONE && !packet.isFragment;
}

function hold(packet: Packet, key: usize, port: u32, lifeMs: u32): void {
  const held = heldAdd(lifeMs);
  held.remoteHigh = load<u64>(key, CONNECTION_REMOTE);
  held.remoteLow = load<u64>(key, CONNECTION_REMOTE + 8);
  held.deniedAt = port;
  held.length = packet.length;
  held.network = packet.network;
  held.port = packet.port;
  held.peer = packet.peer;
  held.csumStart = packet.csumStart;
  held.csumOffset = packet.csumOffset;
  memory.copy(held.frame, packet.frame, packet.length);
}
