/**
 * Counts the table's open connections of each service on demand, so that the packet path needs no such
 * counter. The main thread calls this through its own instance of the core. It writes only the counts.
 */
import { word } from '../formats/checksum';
import {
  CONNECTION_BASE,
  CONNECTION_HEADER_SIZE,
  HOST_NETWORK,
  LAYOUT_END,
  STATE_SERVICES,
} from '../memory/layout';
import { BALANCED_HOST, balancedVni, serviceHigh, serviceLow, servicePort } from './balanced';
import {
  CONNECTION_ROW_SIZE,
  balancedConnectionsExist,
  connectionIsAlive,
  connectionIsClosed,
} from './connection';
import { CONNECTION_BALANCED, CONNECTION_STATE, connectionHas, connectionProtocol } from './connection-state';
import { NO_NETWORK, findVni } from './network';
import { SERVICE_OPEN, serviceAt, serviceFind } from './service';

export function countConnections(): void {
  const services = load<u32>(STATE_SERVICES);
  for (let service: u32 = 0; service < services; service++) store<u32>(serviceAt(service), 0, SERVICE_OPEN);
  if (!services || !balancedConnectionsExist()) return;
  for (
    let row: usize = CONNECTION_BASE + CONNECTION_HEADER_SIZE;
    row < LAYOUT_END;
    row += CONNECTION_ROW_SIZE
  ) {
    if (
      (load<u32>(row, CONNECTION_STATE) & CONNECTION_BALANCED) == 0 ||
      connectionIsClosed(row) ||
      !connectionIsAlive(row)
    )
      continue;
    const network = connectionHas(row, BALANCED_HOST) ? HOST_NETWORK : findVni(balancedVni(row));
    if (network == NO_NETWORK) continue;
    const port = word(servicePort(row));
    const service = serviceFind(network, serviceHigh(row), serviceLow(row), connectionProtocol(row), port);
    if (service) store<u32>(service, load<u32>(service, SERVICE_OPEN) + 1, SERVICE_OPEN);
  }
}
