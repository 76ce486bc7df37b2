/**
 * The two faces of a balanced flow's packets: to its client the service is at the other end, and to its backend the client. A client that
 * has got itself sees the service on both sides, or its kernel would take the packets for its own.
 */
import {
  BALANCED_SELF,
  balancedHas,
  clientHigh,
  clientLow,
  clientPort,
  backendPort,
  serviceHigh,
  serviceLow,
  servicePort,
} from '../tables/balanced';
import { kind, quoted, quotedTransport, transport } from './flow-key';
import { flowHostHigh, flowHostLow } from '../tables/flow';
import { sum } from '../formats/checksum';
import { adjust, putAddresses, putPorts } from './readdress';
import { isIpv6, sourceHigh, sourceLow } from './packet';
import { l3 } from './classify';

const ICMP_SUM: usize = 2;

/** A client's packet, or fragment of one, for the flow's backend. */
export function toBackend(row: usize, frame: usize): void {
  const difference = facesBackend(row, frame + l3);
  if (transport) putPorts(frame + transport, kind, clientPort(row) | (backendPort(row) << 16), difference);
}

/** A backend's packet, or fragment of one, for the flow's client. */
export function toClient(row: usize, frame: usize): void {
  const difference = facesClient(row, frame + l3);
  if (transport) putPorts(frame + transport, kind, servicePort(row) | (clientPort(row) << 16), difference);
}

function facesBackend(row: usize, ip: usize): u32 {
  const isSelf = balancedHas(row, BALANCED_SELF);
  const high = isSelf ? serviceHigh(row) : clientHigh(row);
  const low = isSelf ? serviceLow(row) : clientLow(row);
  return putAddresses(ip, high, low, flowHostHigh(row), flowHostLow(row));
}

function facesClient(row: usize, ip: usize): u32 {
  return putAddresses(ip, serviceHigh(row), serviceLow(row), clientHigh(row), clientLow(row));
}

/** An error about a packet that the client sent: as it sent it. From the service, if it is from the backend. */
export function errorToClient(row: usize, frame: usize): void {
  const isBackends = sourceLow == flowHostLow(row) && sourceHigh == flowHostHigh(row);
  const from = isBackends || balancedHas(row, BALANCED_SELF);
  const difference = putAddresses(
    frame + l3,
    from ? serviceHigh(row) : sourceHigh,
    from ? serviceLow(row) : sourceLow,
    clientHigh(row),
    clientLow(row),
  );
  const before = quotedSum();
  putAddresses(quoted, clientHigh(row), clientLow(row), serviceHigh(row), serviceLow(row));
  store<u32>(quotedTransport, clientPort(row) | (servicePort(row) << 16));
  finishError(frame, before, difference);
}

/** An error about a packet that the backend sent: as it sent it. */
export function errorToBackend(row: usize, frame: usize): void {
  const isSelf = balancedHas(row, BALANCED_SELF);
  const difference = putAddresses(
    frame + l3,
    isSelf ? serviceHigh(row) : sourceHigh,
    isSelf ? serviceLow(row) : sourceLow,
    flowHostHigh(row),
    flowHostLow(row),
  );
  const before = quotedSum();
  putAddresses(
    quoted,
    flowHostHigh(row),
    flowHostLow(row),
    isSelf ? serviceHigh(row) : clientHigh(row),
    isSelf ? serviceLow(row) : clientLow(row),
  );
  store<u32>(quotedTransport, backendPort(row) | (clientPort(row) << 16));
  finishError(frame, before, difference);
}

/** Of all in the quoted packet that may change. */
function quotedSum(): u32 {
  return sum(quoted, ((quotedTransport - quoted) as u32) + 4);
}

/** The checksum of ICMPv6 covers the addresses, too. */
function finishError(frame: usize, before: u32, addressDifference: u32): void {
  const difference = quotedSum() + (0xffff - (before % 0xffff)) + (isIpv6 ? addressDifference : 0);
  adjust(frame + transport + ICMP_SUM, difference);
}
