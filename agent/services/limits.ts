/** Reports the services and backends that exceed the table sizes of the packet core. */
import type { Finding } from '../base/finding.ts';
import { listed } from '../base/limits.ts';
import type { NetworkService } from './findings.ts';
import { BACKENDS_MAX } from './service-rows.ts';
import type { LeftOut } from './service-rows.ts';

/** `services` supplies the names. A virtual IP of Docker Swarm has no name, and is reported by its address. */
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
      check: 'services',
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
