/**
 * Tracks whether another machine, such as the user's own router, holds a gateway address that is not reserved
 * for overlayd. The state is part of the gateway's row:
 *
 *   u32 time of the last ARP or ND request @4 · u64 MAC of the holder @40 · u32 unanswered requests @48 · u32
 *   vacant @52
 *
 * The neighbour table does not suffice, because it lacks silent machines and machines behind static peers.
 * This host answers for the address only after a request has stayed unanswered. Answering at once would send
 * the first packets past the user's router.
 */
import { nowMs } from '../memory/config';
import { GATEWAY_RESERVED, gatewayHas, gatewayHigh, gatewayLow, gatewayNetwork } from './gateway';
import { neighbourFind, neighbourMac } from './neighbour';
import { addressTag, invalidate } from './flow-cache/tags';

const REQUEST_MS: usize = 4;
const HOLDER: usize = 40;
const UNANSWERED: usize = 48;
const VACANT: usize = 52;

/**
 * How long to wait for a reply: a little less than the second after which a kernel repeats its ARP request.
 */
const WAIT_MS: u32 = 900;
/** Interval between requests for a vacant address. They discover a router that starts later. */
const VACANT_WAIT_MS: u32 = 2000;
/**
 * A known holder loses the address only after this many unanswered requests, so that a lost packet does not
 * matter.
 */
const HOLDER_REQUESTS: u32 = 3;

/** Returns the MAC of the machine that is the gateway instead of this host, or 0. */
export function gatewayHolder(network: u32, gateway: usize): u64 {
  if (gatewayHas(gateway, GATEWAY_RESERVED)) return 0;
  const row = neighbourFind(network, gatewayHigh(gateway), gatewayLow(gateway));
  return row ? neighbourMac(row) : load<u64>(gateway, HOLDER);
}

/** True if this host may answer ARP and neighbour solicitations for the gateway address. */
export function gatewayIsOwn(network: u32, gateway: usize): bool {
  if (gatewayHas(gateway, GATEWAY_RESERVED)) return true;
  return load<u32>(gateway, VACANT) != 0 && !gatewayHolder(network, gateway);
}

function storeHolder(gateway: usize, mac: u64): void {
  if (load<u64>(gateway, HOLDER) == mac) return;
  invalidate(addressTag(gatewayNetwork(gateway), gatewayHigh(gateway), gatewayLow(gateway)));
  store<u64>(gateway, mac, HOLDER);
}

export function gatewaySetHolder(gateway: usize, mac: u64): void {
  storeHolder(gateway, mac);
  store<u32>(gateway, 0, UNANSWERED);
  store<u32>(gateway, 0, VACANT);
}

/**
 * Call when a container uses the gateway. Returns true if the caller must send an ARP or ND request for the
 * address.
 */
export function gatewayCheckHolder(network: u32, gateway: usize): bool {
  if (gatewayHas(gateway, GATEWAY_RESERVED)) return false;
  const row = neighbourFind(network, gatewayHigh(gateway), gatewayLow(gateway));
  if (row) {
    gatewaySetHolder(gateway, neighbourMac(row));
    return false;
  }
  const hasHolder = load<u64>(gateway, HOLDER) != 0;
  const unanswered = load<u32>(gateway, UNANSWERED);
  const waitMs = load<u32>(gateway, VACANT) ? VACANT_WAIT_MS : WAIT_MS;
  if ((hasHolder || unanswered != 0) && nowMs() - load<u32>(gateway, REQUEST_MS) < waitMs) return false;
  store<u32>(gateway, nowMs(), REQUEST_MS);
  const requests: u32 = hasHolder ? HOLDER_REQUESTS : 1;
  if (unanswered < requests) {
    store<u32>(gateway, unanswered + 1, UNANSWERED);
  } else {
    storeHolder(gateway, 0);
    store<u32>(gateway, 1, VACANT);
  }
  return true;
}
