/**
 * Creates vxlan devices in external mode, in which a program at a tc hook chooses the VNI and the destination
 * of each frame. Documentation/networking/vxlan.rst, include/uapi/linux/if_link.h.
 *
 * A device binds its UDP port on all addresses of both families when it is brought up.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { IFLA_IFNAME, IFLA_MTU, IFLA_VXLAN_COLLECT_METADATA, IFLA_VXLAN_PORT, createLink } from './links.ts';
import { IFINFOMSG_SIZE, attributeOf, u32Bytes } from './netlink.ts';

const [IFLA_VXLAN_LEARNING, IFLA_VXLAN_PORT_RANGE] = [7, 10];

export interface VxlanDeviceSpec {
  readonly name: string;
  readonly mtu: number;
  /** The UDP port at which the device receives, and to which it sends. */
  readonly port: number;
  /** The kernel chooses the source port of a flow from this range. The upper bound is exclusive. */
  readonly sourcePorts: readonly [number, number];
}

/** Creates the device, down. Throws OverlaydError, with the name of the error in `details.errno`. */
export function createVxlanDevice({ name, mtu, port, sourcePorts }: VxlanDeviceSpec): void {
  const data = Buffer.concat([
    attributeOf(IFLA_VXLAN_COLLECT_METADATA, Uint8Array.of(1)),
    attributeOf(IFLA_VXLAN_LEARNING, Uint8Array.of(0)),
    attributeOf(IFLA_VXLAN_PORT, portsBytes([port])),
    attributeOf(IFLA_VXLAN_PORT_RANGE, portsBytes(sourcePorts)),
  ]);
  const link = Buffer.concat([
    new Uint8Array(IFINFOMSG_SIZE),
    attributeOf(IFLA_IFNAME, Buffer.from(`${name}\0`)),
    attributeOf(IFLA_MTU, u32Bytes(mtu)),
  ]);
  createLink('vxlan', link, data, `the vxlan device ${name}`);
}

function portsBytes(ports: readonly number[]): Uint8Array {
  const bytes = new Uint8Array(2 * ports.length);
  ports.forEach((port, index) => viewOf(bytes).setUint16(2 * index, port));
  return bytes;
}
