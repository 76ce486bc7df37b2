/**
 * Detects that firewalld blocks the host link: it rejects traffic from an interface that is in none of its zones, even if other firewall rules accept
 * it.
 */
import type { Finding } from '../../platform/base/finding.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { interfaceIndex } from '../../platform/io/ifreq.ts';
import { output } from './command.ts';

export async function checkFirewalld(): Promise<Finding[]> {
  return interfaceIndex(HOST_LINK) === undefined
    ? []
    : judgeZones(await output('firewall-cmd', ['--list-all-zones']));
}

/** `zones` is firewalld's list of zones; it is empty if firewalld is not running. */
export function judgeZones(zones: string): Finding[] {
  if (zones === '' || new RegExp(`^ *interfaces:.* ${HOST_LINK}( |$)`, 'm').test(zones)) return [];
  return [
    {
      check: 'host-link',
      severity: 'warn',
      what: `containers have no outbound access: firewalld rejects traffic from ${HOST_LINK}`,
      cure: `firewall-cmd --permanent --zone=trusted --add-interface=${HOST_LINK}; firewall-cmd --reload`,
    },
  ];
}
