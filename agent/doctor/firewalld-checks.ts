/** firewalld rejects what comes in by an interface that is in none of its zones, whatever other firewall rules accept. */
import type { Finding } from '../base/finding.ts';
import { HOST_LINK } from '../config/defaults.ts';
import { interfaceIndex } from '../io/ifreq.ts';
import { output } from './command.ts';

export async function checkFirewalld(): Promise<Finding[]> {
  return interfaceIndex(HOST_LINK) === undefined
    ? []
    : judgeZones(await output('firewall-cmd', ['--list-all-zones']));
}

/** `zones`: what firewalld lists; empty where it does not run. */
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
