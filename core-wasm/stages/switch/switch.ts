/**
 * Layer-2 switching: looks up the destination MAC in the forwarding table, and chooses a local port, a peer,
 * or flooding.
 *
 * A frame from a peer never goes to another peer (split horizon). A frame returns to its own port only if
 * that port asks for reflection.
 */
import { REASON_NONE, REASON_SAME_PORT, REASON_SPLIT_HORIZON } from '../../memory/reason';
import { portIsBalanced } from '../../tables/clients';
import { balancedConnectionsExist } from '../../tables/connection';
import { FDB_LOCAL, entryDestination, entryHas, fdbFindCached, fdbKey } from '../../tables/fdb';
import { PORT_HAIRPIN, PORT_REFLECT, portHas, portSet } from '../../tables/port';
import { Action, OUTPUT_PEER, OUTPUT_PORT, setOutput } from '../action';
import { reverseNat } from '../nat/reverse-nat';
import { NO_PORT, Packet, isFromPeer } from '../parse/packet';
import { decideFlood } from './flood';

/** Decides the output of a frame for the destination `mac`. Returns the reason to drop it, or REASON_NONE. */
export function switchFrame(packet: Packet, action: Action, mac: u64): u32 {
  const network = packet.network;
  action.network = network;
  if (isGroupMac(mac)) return decideFlood(packet, action, true);
  const entry = fdbFindCached(fdbKey(network, mac));
  if (!entry) {
    const reason = balancedConnectionsExist() ? reverseNat(packet, action, network, NO_PORT) : REASON_NONE;
    return reason ? reason : decideFlood(packet, action, false);
  }
  const destination = entryDestination(entry);
  if (!entryHas(entry, FDB_LOCAL)) {
    return isFromPeer(packet) ? REASON_SPLIT_HORIZON : setOutput(action, OUTPUT_PEER, destination);
  }
  if (portIsBalanced(destination)) {
    const reason = reverseNat(packet, action, network, destination);
    if (reason) return reason;
  }
  if (destination == packet.port) {
    if (!portHas(destination, PORT_REFLECT)) return REASON_SAME_PORT;
    portSet(destination, PORT_HAIRPIN);
  }
  return setOutput(action, OUTPUT_PORT, destination);
}

/** True for a multicast or broadcast MAC. */
function isGroupMac(mac: u64): bool {
  return ((mac >> 40) & 1) != 0;
}
