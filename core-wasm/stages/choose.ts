/**
 * Which backend of a service gets a new flow: the one with the highest hash of itself and the client (rendezvous hashing, Thaler and
 * Ravishankar 1998). All hosts choose alike, and who comes or goes concerns no flow of the others.
 */
import { balancedByBackend, balancedBackendIs } from '../tables/balanced';
import { flowFind, flowForget, flowIsBusy, flowKey, flowsExist } from '../tables/flow';
import { kind } from './flow-key';
import {
  firstBackend,
  backendHasRefused,
  backendHigh,
  backendIsDraining,
  backendLow,
  backendNetwork,
  backendPort,
  nextBackend,
} from '../tables/backend';
import { neighbourFind, neighbourIsLocal, neighbourPort } from '../tables/neighbour';
import { networkVni } from '../tables/network';
import { sourceHigh, sourceLow } from './packet';
import { HOST_PORT } from '../memory/layout';
import { PORT_HAIRPIN, portHas, portNetwork } from '../tables/port';
import { PROTOCOL_TCP } from '../formats/tcp';
import { mix64 } from '../memory/bytes';

/** Backends without a recent refusal rank above those with one. */
const SERVES: u64 = 1 << 63;
/** Backends that the client's socket does not already use for another service rank next. */
const UNSHARED: u64 = 1 << 62;

/**
 * Chooses the backend for the client's packet that packet.ts has read, and returns 0 if there is none. `ports` are as in the packet.
 * `row` is the client's flow until now, or 0. If `isLeaving`, the backend of that flow is left out, and the ranking starts below it,
 * so that a flow that is refused again and again tries all backends.
 */
export function chooseBackend(service: usize, port: u32, ports: u32, row: usize, isLeaving: bool): usize {
  const client = mix64(mix64(mix64(sourceHigh) ^ sourceLow) ^ ((ports & 0xffff) as u64));
  const left = isLeaving ? backendOfFlow(service, row) : 0;
  const start = left ? hashOf(client, left) : 0;
  let best: usize = 0;
  let most: u64 = 0;
  for (let backend = firstBackend(service); backend; backend = nextBackend(backend)) {
    if (backendIsDraining(backend)) continue;
    const standing = backendHasRefused(backend, portAsked(backend, ports)) ? 0 : SERVES;
    let weight = ((hashOf(client, backend) - start) >> 2) | standing | UNSHARED;
    if (best && weight <= most) continue;
    if (isLeaving && balancedBackendIs(row, backendHigh(backend), backendLow(backend))) continue;
    if (!isReached(backend, port) || isUsedViaOtherHost(backend, port, ports)) continue;
    const other = flowWithSameReplies(backend, port, ports, row);
    if (other && flowIsBusy(other)) {
      weight &= ~UNSHARED;
      if (kind == PROTOCOL_TCP || (best && weight <= most)) continue;
    }
    best = backend;
    most = weight;
  }
  return best;
}

function hashOf(client: u64, backend: usize): u64 {
  return mix64(
    client ^ mix64(mix64(backendHigh(backend) ^ (backendPort(backend) as u64)) ^ backendLow(backend)),
  );
}

function backendOfFlow(service: usize, row: usize): usize {
  let backend = firstBackend(service);
  while (backend && !balancedBackendIs(row, backendHigh(backend), backendLow(backend)))
    backend = nextBackend(backend);
  return backend;
}

/**
 * The backend that is the client itself, in any state, or 0. It gets the flows that no other backend takes. Otherwise, replicas whose
 * health check connects to their own service would never become healthy.
 */
export function ownBackend(service: usize, port: u32): usize {
  if (port == HOST_PORT) return 0;
  let backend = firstBackend(service);
  while (backend && !isClient(backend)) backend = nextBackend(backend);
  return backend;
}

/** As in packets. */
export function portAsked(backend: usize, ports: u32): u32 {
  return backendPort(backend) ? backendPort(backend) : ports >> 16;
}

export function isClient(backend: usize): bool {
  return backendLow(backend) == sourceLow && backendHigh(backend) == sourceHigh;
}

/** What macvlan containers answer each other in bridge mode does not come by here. */
function isReached(backend: usize, port: u32): bool {
  if (port == HOST_PORT) return true;
  const network = portNetwork(port);
  if (backendNetwork(backend) != network) return false;
  if (isClient(backend) || portHas(port, PORT_HAIRPIN)) return true;
  const neighbour = neighbourFind(network, backendHigh(backend), backendLow(backend));
  return !neighbour || !neighbourIsLocal(neighbour) || neighbourPort(neighbour) != port;
}

/** The client's other flow, through another service, that has the same backend and ports and therefore the same replies; or 0. */
function flowWithSameReplies(backend: usize, port: u32, ports: u32, row: usize): usize {
  const isHost = port == HOST_PORT;
  const vni = networkVni(backendNetwork(backend));
  const both = (ports & 0xffff) | (portAsked(backend, ports) << 16);
  flowKey(isHost ? 0 : vni, kind, both, sourceHigh, sourceLow, backendHigh(backend), backendLow(backend));
  const other = balancedByBackend(isHost, vni);
  return other == row ? 0 : other;
}

/** Ends such a flow, so that the backend's replies go to the flow that is about to begin. */
export function takeReplies(backend: usize, port: u32, ports: u32, row: usize): void {
  const other = flowWithSameReplies(backend, port, ports, row);
  if (other) flowForget(other);
}

/** True if an outside client has a connection with the same ports to this backend through another ingress host. */
function isUsedViaOtherHost(backend: usize, port: u32, ports: u32): bool {
  if (port != HOST_PORT || !flowsExist()) return false;
  const both = portAsked(backend, ports) | (ports << 16);
  const vni = networkVni(backendNetwork(backend));
  flowKey(vni, kind, both, backendHigh(backend), backendLow(backend), sourceHigh, sourceLow);
  const other = flowFind();
  return other != 0 && flowIsBusy(other);
}
