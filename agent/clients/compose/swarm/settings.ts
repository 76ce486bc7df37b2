/** Translates the settings that only Swarm acts on into those that Compose acts on. */
import { containersPerHost } from '../project.ts';
import type { ComposeService, Project } from '../project.ts';
import type { PlacedService } from '../placement.ts';
import { isStackFile, isSwarmJob, swarmName } from './stack-file.ts';
import { filledIn, templatedValues } from './templates.ts';
import type { TemplatedValue } from './templates.ts';

const TRAEFIK_LABEL = /^traefik\./i;
const TRAEFIK_NETWORK = /^traefik\.swarm\.network$/i;

/**
 * The labels under `deploy`, as a container needs them. Traefik finds a container with its provider `docker`,
 * which has its own label for the network, and is the suffix of the names that labels define.
 */
export function deployLabels(project: Project, { deploy }: ComposeService): Map<string, string> {
  if (!isStackFile(project)) return new Map();
  const entries = Array.from(deploy.labels ?? [], ([key, value]): [string, string] => {
    if (TRAEFIK_NETWORK.test(key)) return ['traefik.docker.network', value];
    return [key, TRAEFIK_LABEL.test(key) ? value.replaceAll(/@swarm(?=\s*(?:,|$))/g, '@docker') : value];
  });
  return new Map(entries);
}

/** The values with templates, as they are on `host`. `filled` is undefined if a template stays. */
export function templatesOf(
  project: Project,
  { name, definition, hosts, isGlobal }: PlacedService,
  host: string,
): (TemplatedValue & { readonly filled: string | undefined })[] {
  const isSingle = !isGlobal && hosts.length * containersPerHost(definition) === 1;
  const facts = { host, serviceName: swarmName(project, name), isSingle };
  const values = templatedValues(project, definition);
  if (isStackFile(project)) return values.map((value) => ({ ...value, filled: filledIn(value, facts) }));
  // A template in the environment of an ordinary project is meant for the container's program.
  return values.filter(({ key }) => key === 'hostname').map((value) => ({ ...value, filled: undefined }));
}

/**
 * The `restart_policy.condition` that means to Compose what the file means to Swarm. Swarm's default is
 * `any`, but it restarts a job only after a failure. Undefined if the service needs no such policy.
 */
export function restartCondition(project: Project, service: ComposeService): string | undefined {
  const { restart_policy: policy } = service.deploy;
  if (!isStackFile(project)) return policy?.condition;
  if (!isSwarmJob(service)) return policy === undefined ? undefined : (policy.condition ?? 'any');
  if (policy === undefined && service.restart?.match(/^(?:no|on-failure)/)) return undefined;
  return policy?.condition === 'none' ? 'none' : 'on-failure';
}

/** Docker refuses a container that has a number of attempts with any condition but `on-failure`. */
export function hasRefusedAttempts(project: Project, service: ComposeService): boolean {
  const attempts = service.deploy.restart_policy?.max_attempts ?? 0;
  return attempts > 0 && restartCondition(project, service) !== 'on-failure';
}
