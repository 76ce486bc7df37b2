/**
 * Reads the sysctl settings that outbound access depends on. overlayd leaves it to Docker or the user to enable IP
 * forwarding.
 */
import { readFileSync } from 'node:fs';
import { ipv6DefaultDevices } from '../networks/local-routes.ts';

type Read = (path: string) => string;

const FORWARDING = { 4: 'net.ipv4.ip_forward', 6: 'net.ipv6.conf.all.forwarding' } as const;
const readFile: Read = (path) => readFileSync(path, 'utf8');

/** Returns the commands that enable IP forwarding, or undefined if it is enabled. Tests pass their own `read`. */
export function forwardingFix(family: 4 | 6, read: Read = readFile): string | undefined {
  if (setting(FORWARDING[family], read) !== '0') return undefined;
  const forward = `"sysctl -w ${FORWARDING[family]}=1"`;
  if (family === 4) return `${forward}, as Docker does by default.`;
  // With forwarding on, Linux ignores router advertisements unless accept_ra is 2, and the host would lose its default
  // route.
  const advertised = ipv6DefaultDevices(read)
    .map((device) => settingOf(device, 'accept_ra'))
    .filter((name) => setting(name, read) === '1')
    .map((name) => `"sysctl -w ${name}=2", then `);
  return `${advertised.join('')}${forward}.`;
}

/**
 * Whether IP forwarding is enabled, which DNAT to a container requires. False if the kernel lacks the address family.
 */
export function isForwarding(family: 4 | 6): boolean {
  const value = setting(FORWARDING[family], readFile);
  return value !== undefined && value !== '0';
}

/** Whether IPv4 packets that arrive on the interface may be forwarded. */
export function isDeviceForwarding(device: string): boolean {
  return setting(`net.ipv4.conf.${device}.forwarding`, readFile) === '1';
}

export function isIpv6Off(device: string, read: Read = readFile): boolean {
  return setting(settingOf(device, 'disable_ipv6'), read) !== '0';
}

/** sysctl names write a dot in an interface name as a slash: `eth0.100` becomes `eth0/100`. */
function settingOf(device: string, name: string): string {
  return `net.ipv6.conf.${device.replaceAll('.', '/')}.${name}`;
}

function setting(name: string, read: Read): string | undefined {
  const path = name.replaceAll(/[./]/g, (sign) => (sign === '.' ? '/' : '.'));
  try {
    return read(`/proc/sys/${path}`).trim();
  } catch {
    return undefined;
  }
}
