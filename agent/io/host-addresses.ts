/** Lists this host's addresses through rtnetlink(7). Node's own list omits the interfaces that have no carrier. */
import { bytesToIp } from '../../proto/address.ts';
import { bytesAttribute, dumpNetlink, netlinkMessages } from './rtnetlink.ts';

/** RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR. */
export const RTMGRP_ADDRESSES = 0x10 | 0x100;
const [RTM_NEWADDR, RTM_GETADDR] = [20, 22];
const IFADDRMSG_SIZE = 8;
/** With both attributes, IFA_ADDRESS is the address of a point-to-point peer. */
const [IFA_ADDRESS, IFA_LOCAL] = [1, 2];

/** Returns undefined if the kernel does not answer. */
export function hostAddresses(): Set<string> | undefined {
  const addresses = new Set<string>();
  const isComplete = dumpNetlink(RTM_GETADDR, IFADDRMSG_SIZE, (part) => {
    for (const { type, body } of netlinkMessages(part).messages) {
      if (type !== RTM_NEWADDR) continue;
      const attributes = body.subarray(IFADDRMSG_SIZE);
      const bytes = bytesAttribute(attributes, IFA_LOCAL) ?? bytesAttribute(attributes, IFA_ADDRESS);
      const ip = bytes && bytesToIp(bytes);
      if (ip !== undefined) addresses.add(ip);
    }
  });
  return isComplete ? addresses : undefined;
}
