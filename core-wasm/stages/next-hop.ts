/**
 * Where an address of a network is: its MAC, and the port or peer behind which that is. Results are scratch, as in classify.ts.
 *
 * Other hosts announce who is there. On this one, somebody who has said nothing for a while is in no table: a port that is bound to
 * the address is known to have it, and all who may have it are asked (RFC 826, RFC 4861 §7.2.2).
 */
import { takeToken } from '../memory/bucket';
import { resolutionStart, resolutionIsPending } from '../tables/resolution';
import { writeArpRequest } from '../formats/arp';
import { bindingHas, bindingIsUnguarded, bindingMac, bindingOf } from '../tables/binding';
import { CONFIG_UNKNOWN_PPS, config } from '../memory/config';
import { COUNTER_DELIVERED } from '../memory/counters';
import { CUT_TABLE } from './deliver';
import { FDB_LOCAL, entryDestination, entryHas, fdbFind, fdbKey } from '../tables/fdb';
import { ROUTER_MAC, gatewayLow, gatewayOf } from '../tables/gateway';
import { gatewayHolder, gatewayIsOwn } from '../tables/gateway-holder';
import { writeSolicitation } from '../formats/ndp';
import { isMapped, neighbourFind, neighbourMac } from '../tables/neighbour';
import { networkHasNeighbours } from '../tables/network';
import { outHasRoom, outPut } from '../rings/out';
import { PORT_UNKNOWN_BUCKET, firstPort, nextPort, portAt } from '../tables/port';
import { arenaCursor, arenaKeep, txHasRoom } from '../rings/transmit';

export let hopMac: u64 = 0;
/** On this host: `hopPlace` is a port, else a peer. */
export let isHopLocal: bool = false;
export let hopPlace: u32 = 0;
/** None was found, but somebody may yet answer. */
export let isHopAwaited: bool = false;

/** For a packet that came from a port; false: nobody is known to have the address. */
export function findHop(network: u32, from: u32, high: u64, low: u64): bool {
  isHopAwaited = false;
  const row = neighbourFind(network, high, low);
  if (row) {
    hopMac = neighbourMac(row);
    const entry = fdbFind(fdbKey(network, hopMac));
    if (entry) {
      isHopLocal = entryHas(entry, FDB_LOCAL);
      hopPlace = entryDestination(entry);
      return true;
    }
  }
  // All ports are looked at, so it is limited as other unknown addresses are.
  return (
    takeToken(portAt(from) + PORT_UNKNOWN_BUCKET, config(CONFIG_UNKNOWN_PPS)) &&
    findSilent(network, high, low)
  );
}

function findSilent(network: u32, high: u64, low: u64): bool {
  if (resolutionStart(network, high, low)) ask(network, high, low);
  let mayAnswer: bool = false;
  for (let next = firstPort(network); next; next = nextPort(next - 1)) {
    const binding = bindingOf(next - 1);
    mayAnswer = mayAnswer || mayHave(binding, high, low);
    if (!binding || !bindingHas(binding, high, low)) continue;
    hopMac = bindingMac(binding);
    isHopLocal = true;
    hopPlace = next - 1;
    return true;
  }
  // A network without ports is only read; without any record, this has just begun.
  isHopAwaited = firstPort(network)
    ? mayAnswer && resolutionIsPending(network, high, low)
    : !networkHasNeighbours(network);
  return false;
}

/** Sends a question in the gateway's name to all ports behind which the address may be. */
function ask(network: u32, high: u64, low: u64): void {
  const isIpv6 = !isMapped(high, low);
  const gateway = gatewayOf(network, isIpv6);
  if (!gateway || gatewayHolder(network, gateway) || !txHasRoom(CUT_TABLE) || !outHasRoom()) return;
  const frame = arenaCursor(CUT_TABLE);
  // An address that a silent machine may hold must not be claimed (RFC 5227).
  const sender = gatewayIsOwn(network, gateway) ? ((gatewayLow(gateway) >> 32) as u32) : 0;
  const length = isIpv6
    ? writeSolicitation(frame, ROUTER_MAC, high, low)
    : writeArpRequest(frame, ROUTER_MAC, sender, (low >> 32) as u32);
  arenaKeep(CUT_TABLE, length);
  for (let next = firstPort(network); next; next = nextPort(next - 1)) {
    if (mayHave(bindingOf(next - 1), high, low)) outPut(next - 1, frame, length, 1, 0, COUNTER_DELIVERED);
  }
}

/** Nothing binds the port to other addresses. */
function mayHave(binding: usize, high: u64, low: u64): bool {
  return !binding || bindingIsUnguarded(binding) || bindingHas(binding, high, low);
}
