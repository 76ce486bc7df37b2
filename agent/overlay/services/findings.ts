/** Findings of `overlayd doctor` about services. */
import { isServing } from '../../../proto/services/backends.ts';
import type { BackendState } from '../../../proto/services/backends.ts';
import { prefersSameHost } from '../../../proto/services/preference.ts';
import type { Service } from '../../../proto/services/services.ts';
import { CUT_OFF, hostDown } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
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
  const down = services.filter(({ service: { backends } }) => !backends.some(isServing));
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
