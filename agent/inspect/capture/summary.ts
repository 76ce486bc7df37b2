/** Formats a one-line summary of a frame, in the style of tcpdump. */
import { formatHostPort } from '../../platform/config/address.ts';
import { ipText } from '../../platform/io/sockaddr.ts';

const ETHERNET_BYTES = 14;
const TYPES: Readonly<Record<number, string>> = { 0x0806: 'ARP', 0x8100: 'VLAN', 0x88cc: 'LLDP' };
const PROTOCOLS: Readonly<Record<number, string>> = {
  1: 'ICMP',
  2: 'IGMP',
  6: 'TCP',
  17: 'UDP',
  58: 'ICMPv6',
  132: 'SCTP',
};
const WITH_PORTS = new Set([6, 17, 132]);

export function summaryOf(frame: Uint8Array): string {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const type = frame.length < ETHERNET_BYTES ? 0 : view.getUint16(12);
  if (type === 0x0800 && frame.length >= 34) {
    const header = ((frame[14] as number) & 15) * 4;
    const isFirst = (view.getUint16(20) & 0x1fff) === 0;
    return packet(view, frame, 26, 4, frame[23] as number, isFirst ? ETHERNET_BYTES + header : frame.length);
  }
  if (type === 0x86dd && frame.length >= 54) return packet(view, frame, 22, 16, frame[20] as number, 54);
  if (type === 0x0806 && frame.length >= 42) {
    const [sender, target] = [frame.subarray(28, 32), frame.subarray(38, 42)].map(ipText);
    return view.getUint16(20) === 1
      ? `ARP request for ${target} from ${sender}`
      : `ARP reply from ${sender} to ${target}`;
  }
  return TYPES[type] ?? `type 0x${type.toString(16).padStart(4, '0')}`;
}

function packet(
  view: DataView,
  frame: Uint8Array,
  at: number,
  size: number,
  protocol: number,
  body: number,
): string {
  const hasPorts = WITH_PORTS.has(protocol) && frame.length >= body + 4;
  const endpoint = (index: number): string => {
    const ip = ipText(frame.subarray(at + index * size, at + (index + 1) * size));
    return hasPorts ? formatHostPort(ip, view.getUint16(body + index * 2)) : ip;
  };
  return `${PROTOCOLS[protocol] ?? `protocol ${protocol}`} ${endpoint(0)} > ${endpoint(1)}`;
}
