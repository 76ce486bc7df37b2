/** What the override adds to a service that runs on this host. */
import { ENDPOINT_LABEL, SERVICE_LABEL, labelledService } from '../../overlay/endpoints/service-role.ts';
import type { Deployment } from './cluster.ts';
import { overriding, reset } from './merge-tags.ts';
import { isPredefined, networksOf } from './networks.ts';
import type { ProjectNetwork } from './networks.ts';
import type { PlacedService } from './placement.ts';
import type { ComposeService, Project } from './project.ts';
import { boundPorts } from './published-ports.ts';
import { deployLabels, hasRefusedAttempts, restartCondition, templatesOf } from './swarm/settings.ts';
import { isStackFile, missingAlias } from './swarm/stack-file.ts';

export interface LocalContext extends Pick<Deployment, 'networks' | 'existing'> {
  readonly project: Project;
  readonly host: string;
  /** The services that keep a virtual IP although they have one host. See replaceable.ts. */
  readonly virtualIps?: ReadonlySet<string>;
}

/** Undefined if the service needs nothing. Any setting makes Compose recreate its containers. */
export function localSettings(service: PlacedService, context: LocalContext): object | undefined {
  const { definition } = service;
  const { project } = context;
  const predefined = predefinedNetwork(definition, context.networks);
  const settings = {
    ...labelSettings(service, context, predefined === undefined),
    ...templateSettings(service, context),
    ...restartSettings(definition, project),
    ...(predefined === undefined
      ? { ...aliasSettings(service, context), ...portSettings(definition, context) }
      : { network_mode: predefined, networks: reset() }),
  };
  return Object.keys(settings).length > 0 ? settings : undefined;
}

/** Whether the settings repeat values of the project, which may come from a private file such as `.env`. */
export function copiesValues(service: PlacedService, { project, host }: LocalContext): boolean {
  const hasTemplate = templatesOf(project, service, host).some(({ filled }) => filled !== undefined);
  return service.hosts.includes(host) && (hasTemplate || deployLabels(project, service.definition).size > 0);
}

/** The labels that the user has given the container stay. */
function labelSettings(service: PlacedService, context: LocalContext, mayBeAttached: boolean): object {
  const { project, virtualIps } = context;
  const { name, definition, hosts, isGlobal } = service;
  const labels = new Map<string, string>();
  if (mayBeAttached && definition.networks.size > 0) {
    const hasReplicas = hosts.length > 1 || isGlobal;
    const isValidName = labelledService({ [SERVICE_LABEL]: name }) !== undefined;
    if (hasReplicas && isValidName) labels.set(SERVICE_LABEL, name);
    if (!hasReplicas && virtualIps?.has(name)) labels.set(ENDPOINT_LABEL, 'vip');
    if (definition.deploy.endpoint_mode?.toLowerCase() === 'dnsrr') labels.set(ENDPOINT_LABEL, 'dnsrr');
  }
  for (const [key, value] of deployLabels(project, definition)) labels.set(key, literal(value));

  for (const key of definition.labels.keys()) labels.delete(key);
  return labels.size > 0 ? { labels } : {};
}

function templateSettings(service: PlacedService, { project, host }: LocalContext): object {
  const environment = new Map<string, string>();
  let hostname: string | undefined;
  for (const { variable, filled } of templatesOf(project, service, host)) {
    if (filled === undefined) continue;
    if (variable === undefined) hostname = literal(filled);
    else environment.set(variable, literal(filled));
  }
  return { ...(hostname !== undefined && { hostname }), ...(environment.size > 0 && { environment }) };
}

function restartSettings(service: ComposeService, project: Project): object {
  const condition = restartCondition(project, service);
  const policy = {
    ...(condition !== service.deploy.restart_policy?.condition && { condition }),
    ...(hasRefusedAttempts(project, service) && { max_attempts: 0 }),
  };
  return Object.keys(policy).length > 0 ? { deploy: { restart_policy: policy } } : {};
}

/** Compose adds the alias to the user's own. */
function aliasSettings({ name, definition }: PlacedService, { project }: LocalContext): object {
  const alias = isStackFile(project) ? missingAlias(project, name) : undefined;
  if (alias === undefined || definition.networks.size === 0) return {};
  const entries = Array.from(definition.networks.keys(), (key) => [key, { aliases: [alias] }] as const);
  return { networks: new Map(entries) };
}

/** Compose would add a port with another address to the file's port, so the list replaces the file's. */
function portSettings(service: ComposeService, context: LocalContext): object {
  const ports = boundPorts(context.project, service, context);
  if (ports === undefined) return {};
  const items = ports.map((port) =>
    Object.fromEntries(
      Object.entries(port).map(([key, value]) => [key, typeof value === 'string' ? literal(value) : value]),
    ),
  );
  return { ports: overriding(items) };
}

/** A stack file has no `network_mode`, and attaches a service to the external network "host" instead. */
function predefinedNetwork(service: ComposeService, networks: readonly ProjectNetwork[]): string | undefined {
  const [only, ...others] = networksOf(service, networks);
  return only !== undefined && isPredefined(only) && others.length === 0 ? only.name : undefined;
}

/** Compose interpolates the values of the override, but not its keys. */
export function literal(text: string): string {
  return text.replaceAll('$', () => '$$');
}
