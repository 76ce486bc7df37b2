/** Reads from an endpoint which container it belongs to: the full name, the ID and the Compose project. */
import { encodeText } from '../bytes.ts';
import { ENDPOINT_NAME_MAX_BYTES } from '../state/values/endpoint.ts';
import type { ServiceRole } from '../state/values/endpoint.ts';
import type { Winner } from '../view/network-table.ts';
import { SHORT_ID } from './services.ts';

export interface ContainerIdentity {
  /** The name, even if the record has cut it. */
  readonly name: string;
  /** Equal for the copies of one container. See `nameKey`. */
  readonly key: string;
  /** The short ID. Undefined until Docker has reported the container, and for most other runtimes. */
  readonly id: string | undefined;
  /** The Compose project, in lower case. */
  readonly project: string | undefined;
}

type Named = Pick<Winner, 'name' | 'aliases' | 'project'>;

/** Compose gives this prefix to a container that replaces another one, until it has removed the other. */
const TEMPORARY_PREFIX = /^[0-9a-f]{12}_/;
/** PROJECT-SERVICE-NUMBER. Compose 1 and podman-compose join the parts with underscores. */
const COMPOSED_NAME = /^(.+[-_].+)[-_]\d+$/;
const POD_NAME = /\.pod\.cluster\.local$/;
/** A record cuts a long name at the start of a character, which has up to four bytes. */
const CUT_NAME_MIN_BYTES = ENDPOINT_NAME_MAX_BYTES - 3;

const identities = new WeakMap<Named, ContainerIdentity>();

export function identify(endpoint: Named): ContainerIdentity {
  return identities.getOrInsertComputed(endpoint, () => {
    const aliases = (endpoint.aliases ?? []).map((alias) => alias.toLowerCase());
    const given = endpoint.name.toLowerCase();
    const mayBeCut = encodeText(given).length >= CUT_NAME_MIN_BYTES;
    const whole = mayBeCut ? aliases.find((alias) => alias !== given && alias.startsWith(given)) : undefined;
    const name = whole ?? endpoint.name;

    return {
      name,
      key: nameKey(name),
      id: aliases.findLast((alias) => SHORT_ID.test(alias)),
      project: endpoint.project?.toLowerCase() ?? projectInName(name, aliases),
    };
  });
}

/** A container's name without the differences of case, and those between the versions of Compose. */
export function nameKey(name: string): string {
  const lower = name.toLowerCase().replace(TEMPORARY_PREFIX, '');
  return COMPOSED_NAME.test(lower) ? lower.replaceAll('_', '-') : name.toLowerCase();
}

/**
 * Reads PROJECT-SERVICE-NUMBER, where the service is an alias. That is the only source of the project for a
 * container on macvlan, and for one of Podman whose labels cannot be read.
 */
function projectInName(name: string, aliases: readonly string[]): string | undefined {
  const [, stem = ''] = COMPOSED_NAME.exec(name.toLowerCase().replace(TEMPORARY_PREFIX, '')) ?? [];
  // The services `blue-web` and `green-web` of one project may both have the alias `web`.
  const [service] = aliases
    .filter((alias) => stem.endsWith(`-${alias}`) || stem.endsWith(`_${alias}`))
    .sort((a, b) => b.length - a.length);
  return service === undefined ? undefined : stem.slice(0, -service.length - 1);
}

/** Containers of one name are replicas if this holds for each of them. */
export function declaresReplicas({ role }: { readonly role?: Omit<ServiceRole, 'sinceMs'> }): boolean {
  return role?.isLabelled === true || role?.isRoundRobin === true;
}

/** Kubernetes names its own pods. Nomad needs no exemption, because its names contain the allocation's ID. */
export function isExempt(name: string): boolean {
  return POD_NAME.test(name);
}

/**
 * A container that is stopping, or whose host is down, is usually being replaced. A starting container
 * without aliases has not been inspected yet, so its labels are unknown.
 */
export function isSettled({ name, held, role, aliases = [] }: Winner): boolean {
  if (name === '' || held || role?.health === 'draining') return false;
  return role?.health !== 'starting' || aliases.length > 0;
}
