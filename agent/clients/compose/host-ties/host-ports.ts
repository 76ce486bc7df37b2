/** Warns of services that call a published port on their own host, although another host publishes it. */
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import type { Deployment } from '../cluster.ts';
import { textsOf } from '../named-hosts.ts';
import { networksOf } from '../networks.ts';
import type { PlacedService } from '../placement.ts';
import type { ComposeService } from '../project.ts';
import { hasMesh } from '../published-ports.ts';
import { groupedBy, hostsOf, servicesThat } from '../service-groups.ts';

const ENGINE_NAMES = ['host.docker.internal', 'host.containers.internal', '172.17.0.1'];
const LOOPBACK_NAMES = ['localhost', '127.0.0.1'];
const FLUENTD_PORT = '24224';
/** A URL, or a name with or without a port. */
const ADDRESS = /(?:\b(https?|wss?):\/\/)?([\w.-]+)(?::(\d+))?/g;

export function hostPortWarnings(deployment: Deployment): string[] {
  const { services } = deployment;
  const callers = groupedBy(services, ({ definition }) => calledPorts(definition));

  return services.flatMap((target) => {
    const ports = [...callers.keys()].filter((port) => isOnOwnHosts(target, port, deployment));
    const missing = ports.flatMap((port) => {
      const open = hostsOf(services.filter((each) => publishedAs(each, port).length > 0));
      const apart = callers.get(port)!.filter(({ hosts }) => !open.isSupersetOf(new Set(hosts)));
      return apart.length === 0 ? [] : { port, apart };
    });
    if (missing.length === 0) return [];

    const users = [...new Set(missing.flatMap(({ apart }) => apart))];
    const numbers = missing.map(({ port }) => port).join(', ');
    return `${servicesThat(users, 'connects to its', 'connect to their')} own host at port ${numbers}, which "${target.name}" publishes only on ${listedHosts(target.hosts)}. Give them the same hosts, or let a program connect to "${target.name}" through a network.`;
  });
}

function publishedAs({ definition }: PlacedService, port: string): ComposeService['ports'] {
  return definition.ports.filter(({ published }) => published === port);
}

/** Whether the service publishes the port, but not as a mesh port. */
function isOnOwnHosts(service: PlacedService, port: string, deployment: Deployment): boolean {
  const ports = publishedAs(service, port);
  const isMesh =
    ports.some(({ host_ip: address, mode }) => address === undefined && mode !== 'host') &&
    networksOf(service.definition, deployment.networks).some((network) => hasMesh(network, deployment));
  return ports.length > 0 && !isMesh;
}

/** The ports of its own host that the service's command, environment and log driver name. */
function calledPorts(service: ComposeService): string[] {
  const names = ownHostNames(service);
  // A pair of variables, such as DB_HOST and DB_PORT.
  const inPairs = [...service.environment]
    .filter(([variable, value]) => variable.endsWith('HOST') && names.includes(value ?? ''))
    .flatMap(([variable]) => service.environment.get(variable.replace(/HOST$/, 'PORT')) ?? []);
  return [...portsIn(textsOf(service), names), ...inPairs, ...logPorts(service)];
}

/** Docker itself sends the logs, so their address is resolved on the host. */
function logPorts({ logging }: ComposeService): string[] {
  if (logging === undefined) return [];
  const { driver, options } = logging;
  if (driver === 'fluentd' && !options.has('fluentd-address')) return [FLUENTD_PORT];
  return portsIn([...options.values()], LOOPBACK_NAMES);
}

function portsIn(texts: readonly string[], names: readonly string[]): string[] {
  return Array.from(texts.join(' ').matchAll(ADDRESS)).flatMap(([, scheme, name, port]) => {
    if (!names.includes(name!)) return [];
    if (scheme === undefined) return port ?? [];
    return port ?? (['https', 'wss'].includes(scheme) ? '443' : '80');
  });
}

function ownHostNames({ extra_hosts: entries, network_mode: mode }: ComposeService): string[] {
  const gateways = entries.flatMap((entry) => /^(.+)[=:]host-gateway$/.exec(entry)?.[1] ?? []);
  return [...ENGINE_NAMES, ...gateways, ...(mode === 'host' ? LOOPBACK_NAMES : [])];
}
