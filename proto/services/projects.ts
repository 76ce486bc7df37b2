/**
 * Keeps the clients of a Compose project away from the containers of other projects that have the same name
 * or alias. A project claims each name that one of its containers has. The claim outlives the container, so
 * that a client never reaches another project's `db` while its own restarts.
 */
import { namesOf } from '../view/network-table.ts';
import type { Winner } from '../view/network-table.ts';
import { declaresReplicas, identify } from './containers.ts';
import { yieldsName } from './copies.ts';
import type { Absence, ChosenEndpoint } from './copies.ts';
import { SHORT_ID } from './services.ts';

/** A name of a project, with the container that had it last. */
export interface ProjectClaim {
  readonly project: string;
  readonly name: string;
  readonly host: string;
  readonly container: string;
}

interface Claim {
  last: ProjectClaim;
  readonly endpoints: Set<Winner>;
}

export class ProjectClaims {
  /** The last container of each claim that has none now. The key is opaque. */
  readonly absences = new Map<string, Absence>();
  /** By project and name. */
  readonly #claims = new Map<string, Map<string, Claim>>();

  constructor(now: number, restored: readonly ProjectClaim[]) {
    for (const last of restored) {
      this.#claimOf(last);
      this.#noteAbsence(now, last);
    }
  }

  add(endpoint: Winner): void {
    for (const last of claimsOf(endpoint)) {
      this.#claimOf(last).endpoints.add(endpoint);
      this.absences.delete(keyOf(last));
    }
  }

  delete(now: number, endpoint: Winner): void {
    for (const last of claimsOf(endpoint)) {
      const { endpoints } = this.#claimOf(last);
      if (endpoints.delete(endpoint) && endpoints.size === 0) this.#noteAbsence(now, last);
    }
  }

  /** Ends the claim of an absence. */
  release(key: string): void {
    const [project, name] = JSON.parse(key) as [string, string];
    const names = this.#claims.get(project);
    if (names?.delete(name) === true && names.size === 0) this.#claims.delete(project);
    this.absences.delete(key);
  }

  namesOf(project: string): Iterable<string> {
    return this.#claims.get(project)?.keys() ?? [];
  }

  /**
   * Selects the endpoints that a client of the project reaches by a name, among all that have it. Returns
   * undefined if the project does not claim the name.
   */
  select(project: string, name: string, sharing: readonly ChosenEndpoint[]): ChosenEndpoint[] | undefined {
    const isOwn = (endpoint: Winner): boolean => identify(endpoint).project === project;
    if (this.#claims.get(project)?.has(name) !== true && !sharing.some(isOwn)) return undefined;

    return sharing.filter((endpoint) => {
      if (!yieldsName(endpoint, name)) return isOwn(endpoint) || joinsAnyProject(endpoint, name);
      // Two projects may have chosen the same container name.
      return isOwn(endpoint) && endpoint.yieldsTo?.project !== project;
    });
  }

  stored(): ProjectClaim[] {
    return [...this.#claims.values()].flatMap((names) => Array.from(names.values(), ({ last }) => last));
  }

  #claimOf(last: ProjectClaim): Claim {
    const names = this.#claims.getOrInsertComputed(last.project, () => new Map<string, Claim>());
    const claim = names.getOrInsertComputed(last.name, () => ({ last, endpoints: new Set<Winner>() }));
    claim.last = last;
    return claim;
  }

  #noteAbsence(now: number, last: ProjectClaim): void {
    const { host, container } = last;
    this.absences.set(keyOf(last), { host, container, sinceMs: now, hasRival: false });
  }
}

/**
 * A container or machine without a project stays a backend of a service that it has joined by an alias or a
 * label. The project of a starting container may just not be known yet.
 */
function joinsAnyProject(endpoint: Winner, name: string): boolean {
  if (identify(endpoint).project !== undefined || endpoint.role?.health === 'starting') return false;
  return endpoint.name.toLowerCase() !== name || declaresReplicas(endpoint);
}

function claimsOf(endpoint: Winner): ProjectClaim[] {
  const { project, name: container } = identify(endpoint);
  if (project === undefined) return [];

  return [...new Set(namesOf(endpoint))]
    .filter((name) => !SHORT_ID.test(name))
    .map((name) => ({ project, name, host: endpoint.owner, container }));
}

function keyOf({ project, name }: ProjectClaim): string {
  return JSON.stringify([project, name]);
}
