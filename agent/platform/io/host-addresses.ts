/** Lists this host's addresses through rtnetlink(7). Node's own list omits the interfaces that have no carrier. */
import { bytesToIp } from '../../../proto/address.ts';
import { attributeMap, dumpNetlink } from './netlink.ts';

/** RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR. */
export const RTMGRP_ADDRESSES = 0x10 | 0x100;
const RTM_GETADDR = 22;
const IFADDRMSG_SIZE = 8;
/** With both attributes, IFA_ADDRESS is the address of a point-to-point peer. */
const [IFA_ADDRESS, IFA_LOCAL] = [1, 2];

/** Returns undefined if the kernel does not answer. */
export function hostAddresses(): Set<string> | undefined {
  const response = dumpNetlink(RTM_GETADDR, IFADDRMSG_SIZE);
  if (typeof response === 'string') return undefined;
  return new Set(
    response.flatMap((body) => {
      const attributes = attributeMap(body.subarray(IFADDRMSG_SIZE));
      const bytes = attributes.get(IFA_LOCAL) ?? attributes.get(IFA_ADDRESS);
      return (bytes && bytesToIp(bytes)) ?? [];
    }),
  );
}
