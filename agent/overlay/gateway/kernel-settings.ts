/** Reads and writes the sysctl settings that outbound access depends on. */
import { accessSync, constants, readFileSync, writeFileSync } from 'node:fs';
import { ipv6DefaultDevices } from '../networks/subnets/local-routes.ts';

type Read = (path: string) => string;

const FORWARDING = { 4: 'net.ipv4.ip_forward', 6: 'net.ipv6.conf.all.forwarding' } as const;
/**
 * The same switches, in the directories that the systemd unit makes writable. Under SELinux, systemd cannot
 * make the single file `ip_forward` writable.
 */
const WRITABLE_FORWARDING = { 4: 'net.ipv4.conf.all.forwarding', 6: FORWARDING[6] } as const;
/**
 * The setting that lets one interface forward while the global one is off. That of IPv6 exists since Linux
 * 6.17.
 */
const DEVICE_FORWARDING = { 4: 'forwarding', 6: 'force_forwarding' } as const;
const readFile: Read = (path) => readFileSync(path, 'utf8');

/**
 * Returns the command that enables IP forwarding now and at each boot, or undefined if it is enabled. Tests
 * pass their own `read`.
 */
export function forwardingFix(family: 4 | 6, read: Read = readFile): string | undefined {
  if (setting(FORWARDING[family], read) !== '0') return undefined;
  const advertised = family === 4 ? [] : advertisementSettings(ipv6DefaultDevices(read), read);
  const lines = [...advertised.map((name) => `${name}=2`), `${FORWARDING[family]}=1`];
  const file = `/etc/sysctl.d/99-ipv${family}-forwarding.conf`;
  return `printf '%s\\n' ${lines.join(' ')} >${file} && sysctl -p ${file}`;
}

/** Throws the system's error. */
export function checkForwardingIsWritable(family: 4 | 6): void {
  accessSync(pathOf(WRITABLE_FORWARDING[family]), constants.W_OK);
}

/**
 * The global setting overwrites that of every interface, so those of `routers` are then set again. Throws the
 * system's error.
 */
export function writeForwarding(family: 4 | 6, isOn: boolean, routers: readonly string[] = []): void {
  writeFileSync(pathOf(WRITABLE_FORWARDING[family]), isOn ? '1' : '0');
  for (const device of routers)
    writeFileSync(pathOf(settingOf(device, DEVICE_FORWARDING[family], family)), '1');
}

/**
 * Lets the interfaces that accept router advertisements continue to do so with forwarding on. Throws the
 * system's error.
 */
export function keepAdvertisements(devices: readonly string[]): void {
  for (const name of advertisementSettings(devices, readFile)) writeFileSync(pathOf(name), '2');
}

/**
 * With forwarding on, Linux ignores router advertisements unless accept_ra is 2, and the host would lose its
 * default route.
 */
function advertisementSettings(devices: readonly string[], read: Read): string[] {
  return devices
    .filter((device) => setting(settingOf(device, 'forwarding'), read) !== '1')
    .map((device) => settingOf(device, 'accept_ra'))
    .filter((name) => setting(name, read) === '1');
}

/**
 * Whether IP forwarding is enabled, which DNAT to a container requires. False if the kernel lacks the address
 * family.
 */
export function isForwarding(family: 4 | 6): boolean {
  const value = setting(FORWARDING[family], readFile);
  return value !== undefined && value !== '0';
}

/** Whether the interface's own setting lets the packets that arrive on it be forwarded. */
export function isDeviceForwarding(device: string, family: 4 | 6 = 4): boolean {
  return setting(settingOf(device, DEVICE_FORWARDING[family], family), readFile) === '1';
}

export function isIpv6Off(device: string, read: Read = readFile): boolean {
  return setting(settingOf(device, 'disable_ipv6'), read) !== '0';
}

/** sysctl names write a dot in an interface name as a slash: `eth0.100` becomes `eth0/100`. */
function settingOf(device: string, name: string, family: 4 | 6 = 6): string {
  return `net.ipv${family}.conf.${device.replaceAll('.', '/')}.${name}`;
}

function pathOf(name: string): string {
  return `/proc/sys/${name.replaceAll(/[./]/g, (sign) => (sign === '.' ? '/' : '.'))}`;
}

function setting(name: string, read: Read): string | undefined {
  try {
    return read(pathOf(name)).trim();
  } catch {
    return undefined;
  }
}
