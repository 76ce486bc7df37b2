/** Some machines have no IPv6 on their loopback, and neither have the containers of an older Docker. */
import { networkInterfaces } from 'node:os';

const hasIpv6 = networkInterfaces()['lo']?.some(({ address }) => address === '::1') === true;

/** The options of a test that binds ::1. */
export const NEEDS_IPV6 = {
  skip: !hasIpv6 && 'the loopback lacks ::1; it needs the sysctl net.ipv6.conf.lo.disable_ipv6=0',
};
