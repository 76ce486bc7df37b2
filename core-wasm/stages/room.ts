/** How large a frame may be that is to reach a peer in one datagram. */
import { peerMaxPayload } from '../tables/peer';
import { ENCRYPTION_OVERHEAD } from '../rings/encrypted';
import { VXLAN_SIZE } from '../formats/vxlan';

/** Ethernet bytes that a datagram to the peer has room for; control lowers and raises it as the path changes. */
export function roomTo(peer: u32, isEncrypted: bool): u32 {
  const payload = peerMaxPayload(peer);
  const around = isEncrypted ? VXLAN_SIZE + ENCRYPTION_OVERHEAD : VXLAN_SIZE;
  return payload > around ? payload - around : 0;
}
