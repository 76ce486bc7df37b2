/** Parses the option `egress-via=DESTINATION@HOST+…`, which names the egress hosts of a network. */
import type { Labels } from '../../../proto/networks/change-times.ts';
import { NO_EGRESS_HOSTS, STORED_OPTIONS } from '../../../proto/networks/options.ts';
import { EVERYTHING } from '../../../proto/policy/classes.ts';
import { exactCidr } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { LABEL_TEXT_MAX } from '../../platform/config/schema.ts';
import type { NetworkDetail } from './schemas.ts';

export const INTERNET = 'internet';

export interface EgressRoute {
  /** INTERNET, or a prefix in CIDR notation. */
  readonly destination: string;
  /** The hosts in the order of preference. */
  readonly hosts: readonly string[];
}

/** Stands for a list that this version cannot read, so that no traffic leaves with the wrong address. */
const UNREADABLE = EVERYTHING.map((destination) => ({ destination, hosts: [] }));

/** Returns the canonical text of the option's value. Throws OverlaydError. */
export function parseEgressVia(text: string): string {
  if (text.trim().toLowerCase() === NO_EGRESS_HOSTS) return NO_EGRESS_HOSTS;

  const items = (text.match(/[^\s,+]+/g) ?? [text]).map((item) => {
    const parsed = parseItem(item);
    if (parsed !== undefined) return parsed.join('@');
    throw new OverlaydError('OVL_USAGE', `"${item}" in the option egress-via is not DESTINATION@HOST`, {
      hint: 'A destination is "internet", an address, or a prefix without host bits, as in internet@server+192.168.1.0/24@home. The value "none" turns the option off.',
      exitCode: 2,
    });
  });

  const list = [...new Set(items)].join('+');
  if (list.length <= LABEL_TEXT_MAX) return list;
  throw new OverlaydError('OVL_USAGE', `the option egress-via is limited to ${LABEL_TEXT_MAX} characters`, {
    hint: 'Use fewer and wider prefixes.',
    exitCode: 2,
  });
}

function parseItem(item: string): [destination: string, host: string] | undefined {
  const [, destination = '', host = ''] = /^([^@]+)@([\w.-]{1,128})$/.exec(item) ?? [];
  if (destination.toLowerCase() === INTERNET) return [INTERNET, host];

  const cidr = exactCidr(destination);
  return cidr === undefined ? undefined : [cidr, host];
}

export function egressRoutes(labels: Labels = {}): readonly EgressRoute[] {
  const text = labels[STORED_OPTIONS.egressVia.label] ?? NO_EGRESS_HOSTS;
  if (text === NO_EGRESS_HOSTS) return [];

  const routes = new Map<string, string[]>();
  for (const item of text.split('+').map(parseItem)) {
    if (item === undefined) return UNREADABLE;

    const [destination, host] = item;
    routes.getOrInsertComputed(destination, () => []).push(host);
  }

  return Array.from(routes, ([destination, hosts]) => ({ destination, hosts }));
}

/** False for `internet` and the prefixes of all addresses, which follow a container's default route. */
export function isNamedPrefix(destination: string): boolean {
  return destination !== INTERNET && !EVERYTHING.includes(destination);
}

/** The named prefixes that the containers on host `self` reach via another host. */
export function prefixesOf(labels: Labels | undefined, self: string): string[] {
  return egressRoutes(labels).flatMap(({ destination, hosts }) =>
    isNamedPrefix(destination) && !hosts.includes(self) ? destination : [],
  );
}

/** All hosts that a network's option names, including standbys. */
export function egressHostsOf(labels: Labels | undefined): string[] {
  return [...new Set(egressRoutes(labels).flatMap(({ hosts }) => hosts))];
}

/** One line for each destination, with the host that is in use. */
export function describeEgressRoutes({ egressVia = [] }: NetworkDetail): string[] {
  return egressVia.map(({ destination, hosts, host }) => {
    const route = `${host ?? 'no host'} to ${destination}`;
    const others = hosts.filter((each) => each !== host);
    if (others.length === 0) return route;

    const state = host === undefined ? 'unusable' : 'standby';
    return `${route} (${state}: ${others.join(', ')})`;
  });
}
