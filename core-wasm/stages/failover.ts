/**
 * Decides when a flow leaves its backend. A flow is only marked here; the client's next packet chooses another backend (choose.ts).
 *
 *   the backend refuses a new flow       the flow leaves. The client is told only if it is the second refusal
 *   the backend refuses a later datagram the flow leaves, and the client is told, as by a TCP reset
 *   the backend stops answering UDP      the flow leaves after 8 to 12 s if the backend takes no new flows or was removed
 *
 * Silence alone moves no flow, because many UDP protocols never reply. The delay lets a flow survive a restart of the daemon on the
 * backend's host. No flow leaves unless another backend takes new flows.
 *
 * In all functions, `clients` is the client's network, or HOST_NETWORK.
 */
import {
  BALANCED_REFUSED,
  BALANCED_REFUSED_ONCE,
  BALANCED_WAITING,
  BALANCED_WAITING_MASK,
  balancedHas,
  balancedMark,
  balancedBackendIs,
  balancedProtocol,
  balancedUnmark,
  isUnanswered,
  backendPort,
  serviceHigh,
  serviceLow,
  servicePort,
} from '../tables/balanced';
import {
  firstBackend,
  backendHigh,
  backendIsDraining,
  backendLow,
  backendMarkRefused,
  nextBackend,
} from '../tables/backend';
import { FLOW_STATE, flowIdlePeriods } from '../tables/flow';
import { transport } from './flow-key';
import { isIpv6 } from './packet';
import { load16 } from '../memory/bytes';
import { PORT_UNREACHABLE } from './icmp-error';
import { PROTOCOL_TCP } from '../formats/tcp';
import { serviceFind } from '../tables/service';
import { word } from '../formats/checksum';

/** The waiting counter is 1 after a datagram of the client, and grows by one in each such period without a reply. */
const WAITING_PERIOD_SECONDS: u32 = 4;
const WAITING_MAX: u32 = 3;

/** Results of `findBackends`: the flow's backend if it takes new flows, or 0; and whether another backend does. */
let serving: usize = 0;
let hasOther: bool = false;

function findBackends(clients: u32, row: usize): void {
  serving = 0;
  hasOther = false;
  const port = word(servicePort(row));
  const service = serviceFind(clients, serviceHigh(row), serviceLow(row), balancedProtocol(row), port);
  for (let backend = service ? firstBackend(service) : 0; backend; backend = nextBackend(backend)) {
    if (backendIsDraining(backend)) continue;
    if (balancedBackendIs(row, backendHigh(backend), backendLow(backend))) serving = backend;
    else hasOther = true;
  }
}

/** Of the ICMP error that flow-key.ts has read. */
export function isPortUnreachable(frame: usize): bool {
  return load16(frame + transport) == (isIpv6 ? PORT_UNREACHABLE & 0xffff : PORT_UNREACHABLE >> 16);
}

/** Handles a refusal by the flow's backend. Returns true if the client must not receive it, because another backend may accept. */
export function hidesRefusal(clients: u32, row: usize): bool {
  const isTcp = balancedProtocol(row) == PROTOCOL_TCP;
  const isNew = isUnanswered(row);
  if (isTcp && !isNew) return false;
  findBackends(clients, row);
  if (serving) backendMarkRefused(serving, backendPort(row));
  let isHidden = isNew && hasOther;
  // Refusals of stopping backends are not counted, and neither are repeated refusals before the client's next packet.
  if (isNew && serving && !balancedHas(row, BALANCED_REFUSED)) {
    if (balancedHas(row, BALANCED_REFUSED_ONCE)) isHidden = false;
    balancedMark(row, BALANCED_REFUSED_ONCE);
  }
  if (isTcp ? isHidden : hasOther) balancedMark(row, BALANCED_REFUSED);
  return isHidden;
}

/** Marks the flow if its backend takes no new flows and another one does. */
export function leaveUnlessServing(clients: u32, row: usize): void {
  findBackends(clients, row);
  if (!serving && hasOther) balancedMark(row, BALANCED_REFUSED);
}

/** Call for a client's datagram that is the flow's first packet in this second, before `flowTouch`. Replies clear the counter. */
export function noteWaiting(clients: u32, row: usize): void {
  const before = (load<u32>(row, FLOW_STATE) & BALANCED_WAITING_MASK) / BALANCED_WAITING;
  const periods = before ? before + flowIdlePeriods(row, WAITING_PERIOD_SECONDS) : 1;
  if (periods == before) return;
  balancedUnmark(row, BALANCED_WAITING_MASK);
  balancedMark(row, min(periods, WAITING_MAX) * BALANCED_WAITING);
  if (periods > WAITING_MAX) leaveUnlessServing(clients, row);
}
