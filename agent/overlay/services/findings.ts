/** Findings of `overlayd doctor` about services. */
import { blockText } from '../../../proto/ipam/block.ts';
import { SUBNET_MIN_ADDRESSES } from '../../../proto/ipam/service-block.ts';
import type { AddressSpace } from '../../../proto/services/address.ts';
import { isServing } from '../../../proto/services/backends.ts';
import type { BackendState } from '../../../proto/services/backends.ts';
import { prefersSameHost } from '../../../proto/services/preference.ts';
import type { Service } from '../../../proto/services/services.ts';
import { familiesOf } from '../../../proto/services/stable-addresses.ts';
import { CUT_OFF, hostDown } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import { recreation } from '../networks/subnets/route-overlaps.ts';
import { isComposeNameOf } from './listing.ts';
import { BACKENDS_MAX } from './service-rows.ts';
import type { LeftOut } from './service-rows.ts';

export interface NetworkService {
  readonly network: string;
  readonly service: Service;
  /** The service's row indexes in the packet core, one per virtual IP. */
  readonly indexes: readonly number[];
}

const check = 'services';

export function servicesFindings(services: readonly NetworkService[]): Finding[] {
  return [...withoutHealthyBackend(services), ...withUnusedPreference(services)];
}

function withoutHealthyBackend(services: readonly NetworkService[]): Finding[] {
  const down = services.filter(
    (each) => !each.service.backends.some(isServing) && !isReplicaName(each, services),
  );
  return limited(
    down.map(({ network, service: { name, backends } }): Finding => {
      const service = `service "${name}" on network "${network}"`;
      if (backends.length > 0 && backends.every(({ state }) => state === 'starting'))
        return { check, severity: 'info', what: `the backends of ${service} await their first health check` };

      const what = `${service} has no healthy backend: ${statesOf(backends)}`;
      return { check, severity: 'warn', what, ...adviceFor(name, backends) };
    }),
  );
}

/** A name such as `shop-web-1` is a service only because the replicas of `web` on several hosts have it. */
function isReplicaName(
  { network, service: { name, backends } }: NetworkService,
  all: readonly NetworkService[],
): boolean {
  const addressesOf = (some: Service['backends']): Set<string> =>
    new Set(some.flatMap(({ addresses }) => addresses));
  return all.some(
    (other) =>
      other.network === network &&
      isComposeNameOf(other.service.name, name) &&
      addressesOf(backends).isSubsetOf(addressesOf(other.service.backends)),
  );
}

/** The finding is only a note, because the labels go together for a service with a mesh port. */
function withUnusedPreference(services: readonly NetworkService[]): Finding[] {
  const unbalanced = services.filter(
    ({ service }) => service.mode === 'dnsrr' && prefersSameHost(service.backends),
  );
  return limited(
    unbalanced.map(({ network, service: { name } }): Finding => ({
      check,
      severity: 'info',
      what: `service "${name}" on network "${network}" has no virtual IP, so it prefers the same host only on mesh ports`,
      cure: 'If clients on the network should prefer their host too, recreate its containers without the label overlayd.endpoint=dnsrr.',
    })),
  );
}

/** Reports the services of a network that resolve to their backends, because they have no virtual IP. */
export function withoutAddress(
  network: string,
  services: readonly Service[],
  spaces: readonly AddressSpace[],
): Finding[] {
  const lacking = services.filter(({ mode, addresses }) => mode === 'vip' && addresses.length === 0);
  if (lacking.length === 0) return [];

  const names = listed(lacking.map(({ name }) => `"${name}"`).sort());
  const finding = (cause: string, cure: string, severity: Finding['severity'] = 'warn'): Finding[] => [
    {
      check,
      severity,
      what: `these services of network "${network}" have no virtual IP and resolve to their backends, because ${cause}: ${names}`,
      cure,
    },
  ];
  const otherSubnet = (subnet: string): string =>
    `If the clients look a name up again when its backends change, give the backends the label overlayd.endpoint=dnsrr. Otherwise, ${recreation(network, subnet)}`;
  const needed = spaces.filter(({ family }) => lacking.some((each) => familiesOf(each, [family]).length > 0));
  const older = [...new Set(needed.flatMap(({ olderHosts = [] }) => olderHosts))];

  // Such a network usually has only macvlan containers, which use no virtual IPs.
  if (needed.length === 0)
    return finding('their addresses are in no subnet of it', otherSubnet('a subnet'), 'info');
  if (needed.some(({ block }) => block === undefined))
    return finding(
      `its subnet has fewer than ${SUBNET_MIN_ADDRESSES} addresses`,
      otherSubnet('a larger subnet'),
    );
  // Until 0.10.0: every upgrade passes through this state, and the doctor must pass after each of its hosts.
  if (older.length > 0)
    return finding(
      'hosts of 0.8.0 may give the addresses to containers',
      `Upgrade ${listedHosts(older)}.`,
      'info',
    );

  const blocks = needed.map(({ block, family }) => blockText(block!, family));
  return finding(`no address is free in ${blocks.join(' or ')}`, otherSubnet('a larger subnet'));
}

/** The records of other hosts do not name the runtime of a container, so the fix names both. */
function adviceFor(name: string, backends: Service['backends']): Pick<Finding, 'cure' | 'possibleCauses'> {
  if (backends.some(({ state }) => state !== 'gone')) {
    const fix = `Run "overlayd services inspect ${name}" to list its containers and their hosts. On such a host, "docker inspect" or "podman inspect" shows why a health check fails.`;
    return { cure: fix };
  }
  const hosts = [...new Set(backends.map(({ host }) => host))].sort();
  return {
    cure: `Start overlayd on ${listedHosts(hosts)}, or start a backend on another host.`,
    possibleCauses: [...CUT_OFF, ...hosts.map(hostDown)],
  };
}

/** Counts the backends by state, as in `2 unhealthy, 1 starting`. */
function statesOf(backends: readonly { readonly state: BackendState }[]): string {
  const counts = new Map<BackendState, number>();
  for (const { state } of backends) counts.set(state, (counts.get(state) ?? 0) + 1);
  return Array.from(counts, ([state, count]) => `${count} ${state}`).join(', ');
}

/**
 * Reports the services and backends that exceed the table sizes of the packet core.
 * `services` supplies the names. A virtual IP of Docker Swarm has no name, and is reported by its address.
 */
export function serviceLimits(
  leftOut: readonly LeftOut[],
  services: readonly (Pick<NetworkService, 'network' | 'service'> & { readonly index: number })[],
): Finding[] {
  const byAddress = new Map(
    services.flatMap((each) => each.service.addresses.map((ip) => [`${each.index} ${ip}`, each] as const)),
  );
  const findings = leftOut.map(({ service: { network: index, ip }, backends }): Finding => {
    const { network, service } = byAddress.get(`${index} ${ip}`) ?? {};
    const name = service === undefined ? ip : `"${service.name}" on network "${network}"`;
    const containers = backends?.map((address) => {
      const backend = service?.backends.find(({ addresses }) => addresses.includes(address));
      return backend === undefined ? address : `${backend.container} on ${backend.host}`;
    });
    return {
      check,
      severity: 'warn',
      what:
        containers === undefined
          ? `this host has no room for service ${name}, so its name resolves to the addresses of its backends`
          : `this host has no room for these backends of service ${name}, and sends them no connections: ${listed(containers)}`,
      cure: `Use fewer services and at most ${BACKENDS_MAX} backends for each, or the label overlayd.endpoint=dnsrr.`,
    };
  });
  // A service with IPv4 and IPv6 has two rows.
  return [...new Map(findings.map((finding) => [finding.what, finding])).values()];
}
