/** Reports the verdict of a connection's first packet, and keeps a copy of a denied one (tables/held.ts). */
import { GSO_NONE } from '../../formats/vnet';
import { STATE_FLOW_KEY } from '../../memory/layout';
import { VERDICT_DENIED, reportVerdict } from '../../rings/verdict';
import { HELD_FRAME_MAX, heldAdd, heldNextTicket } from '../../tables/held';
import { REPORT_NEW, verdictOf } from '../../tables/verdict-sums';
import { Action, OUTPUT_FLOOD } from '../action';
import { NO_PORT, PACKET, Packet } from '../parse/packet';

/** The port that has held the current frame before. Its second denial is final. */
let retriedAt: u32 = NO_PORT;

export function setRetriedAt(port: u32): void {
  retriedAt = port;
}

/** Reports the connection in the lookup key. A verdict above the rate limit holds nothing, which bounds the copying. */
export function reportFirstPacket(action: Action, port: u32, isIncoming: bool, outcome: u32): void {
  const isHeld = verdictOf(outcome) == VERDICT_DENIED && mayHold(PACKET, action, port, isIncoming);
  const isReported = reportVerdict(port, REPORT_NEW, isIncoming, outcome, isHeld ? heldNextTicket() : 0);
  if (isHeld && isReported) hold(PACKET, port);
}

/** A flooded frame has reached other ports already, and a fragment is useless without the others. */
function mayHold(packet: Packet, action: Action, port: u32, isIncoming: bool): bool {
  if (port == retriedAt || (isIncoming && action.output == OUTPUT_FLOOD)) return false;
  return packet.length <= HELD_FRAME_MAX && packet.gsoType == GSO_NONE && !packet.isFragment;
}

function hold(packet: Packet, port: u32): void {
  const held = heldAdd();
  held.remoteHigh = load<u64>(STATE_FLOW_KEY, 16);
  held.remoteLow = load<u64>(STATE_FLOW_KEY, 24);
  held.deniedAt = port;
  held.length = packet.length;
  held.network = packet.network;
  held.port = packet.port;
  held.peer = packet.peer;
  held.csumStart = packet.csumStart;
  held.csumOffset = packet.csumOffset;
  memory.copy(held.frame, packet.frame, packet.length);
}
