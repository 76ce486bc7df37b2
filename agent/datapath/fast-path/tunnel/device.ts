/**
 * The fast path's vxlan device, which sends and receives the frames that the kernel forwards between hosts.
 *
 * The device has a UDP port of its own. It cannot share the data port with the daemon's socket, and the
 * kernel merges received segments (GRO) only on a port that a vxlan device owns.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { setting } from '../../../platform/base/setting.ts';
import { setInterfaceUp } from '../../../platform/io/ifreq.ts';
import { deleteLinkSync, disableAddressGeneration, readLink } from '../../../platform/io/netlink/links.ts';
import type { Link } from '../../../platform/io/netlink/links.ts';
import { createVxlanDevice } from '../../../platform/io/netlink/vxlan-device.ts';

export const DEVICE = 'overlayd-vx';
/** The core enforces the path MTU of each peer, so the device must not limit frames. */
export const DEVICE_MTU = 65_000;
/**
 * Each source port costs a conntrack entry per peer on both hosts. These are enough for ECMP and receive-side
 * scaling, and lie above the kernel's default range for ephemeral ports.
 */
export const SOURCE_PORTS = [65_472, 65_535] as const;

/** The device of this run or of an earlier one. Throws OverlaydError. */
export function findDevice(): Link | undefined {
  const link = readLink(DEVICE);
  return link?.externalVxlanPort === undefined ? undefined : link;
}

/** Does nothing if there is no such device. Throws OverlaydError. */
export function deleteDevice(): void {
  const device = findDevice();
  if (device !== undefined) deleteLinkSync(device);
}

/**
 * Returns the existing device if it has this port. Otherwise it creates one, which is down. Throws
 * OverlaydError.
 */
export function provideDevice(port: number): Link {
  if (findDevice()?.externalVxlanPort !== port) {
    deleteDevice();
    if (readLink(DEVICE) !== undefined) {
      throw new OverlaydError('OVL_FAST_PATH', `interface ${DEVICE} exists, and overlayd did not create it`, {
        hint: 'Rename or delete that interface, and restart overlayd.',
      });
    }
    explainingErrors(port, () =>
      createVxlanDevice({ name: DEVICE, mtu: DEVICE_MTU, port, sourcePorts: SOURCE_PORTS }),
    );
  }
  const device = findDevice();
  if (device === undefined) throw new OverlaydError('OVL_FAST_PATH', `the interface ${DEVICE} was deleted`);
  disableAddressGeneration(device);
  return device;
}

/**
 * Opens the UDP port. The device's filter must be attached first, or this host's network stack would receive
 * any sender's frames. Throws OverlaydError.
 */
export function bringDeviceUp(port: number): void {
  explainingErrors(port, () => setInterfaceUp(DEVICE));
}

function explainingErrors(port: number, step: () => void): void {
  try {
    step();
  } catch (cause) {
    const errno = cause instanceof OverlaydError ? cause.details['errno'] : undefined;
    // The kernel reports EEXIST if another device in external mode has the port.
    if (errno === 'EADDRINUSE' || errno === 'EEXIST') {
      const hint = `Stop the program that uses the port, or set another ${setting('fast-path-port')} on all hosts. Then restart overlayd.`;
      throw new OverlaydError('OVL_FAST_PATH', `UDP port ${port} is in use`, { hint, cause });
    }
    if (errno !== 'EOPNOTSUPP' && errno !== 'ENOTSUP') throw cause;
    const hint = 'Load the module with "modprobe vxlan", and restart overlayd.';
    throw new OverlaydError('OVL_FAST_PATH', 'the kernel has no vxlan module', { hint, cause });
  }
}
