/**
 * Copies a datagram into the core's first receive buffer and fills in the message header as recvmmsg would.
 */
import { sockaddr } from '../../../platform/io/sockaddr.ts';
import { constant } from './core.ts';
import type { Core } from './core.ts';

const MSGHDR = { nameLength: 8, controlLength: 40, flags: 48, length: 56 } as const;

export function injectDatagram(
  { bytes, view, constants }: Pick<Core, 'bytes' | 'view' | 'constants'>,
  datagram: Uint8Array,
  from: { readonly address: string; readonly port: number },
): void {
  const table = constant(constants, 'RX_TABLE');
  const name = sockaddr(from.address, from.port);
  bytes.set(datagram, constant(constants, 'RX_DATA_BASE'));
  bytes.set(name, constant(constants, 'RX_NAME_BASE'));
  view.setUint32(table + MSGHDR.nameLength, name.length, true);
  view.setUint32(table + MSGHDR.controlLength, 0, true);
  view.setUint32(table + MSGHDR.flags, 0, true);
  view.setUint32(table + MSGHDR.length, datagram.length, true);
}
