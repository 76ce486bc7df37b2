/**
 * Chooses among the copies of a container: containers of one name that have not all declared replicas. Copies
 * meet after a partition, a race or the return of a host, and one of them may be an empty database.
 *
 * The clients of this host keep the copy that they had. The other copies are its rivals, and yield the names
 * and mesh ports that they share with it, also while it restarts. A container that starts only after the kept
 * one has stopped, or after its host has gone down, is no rival and takes over at once. A host that finds
 * several copies at once keeps the one that has run longest.
 */
import type { PublishedPorts } from '../state/values/endpoint.ts';
import { namesOf } from '../view/network-table.ts';
import type { Winner } from '../view/network-table.ts';
import { declaresReplicas, identify, isExempt, isSettled, nameKey } from './containers.ts';

interface Copy {
  readonly host: string;
  /** Tells the containers of Docker and Podman on one host apart. */
  readonly id?: string | undefined;
}

/** The copy that this host's clients reach, as it was last seen. */
export interface KeptCopy extends Copy {
  readonly name: string;
  /** The name and the aliases, in lower case. */
  readonly names: readonly string[];
  readonly ports: readonly PublishedPorts[];
  readonly project?: string | undefined;
  readonly isReplica: boolean;
}

interface Rival extends Copy {
  /** When the rival stopped. */
  readonly goneMs?: number;
}

export interface CopyChoice {
  readonly kept: KeptCopy;
  readonly rivals: readonly Rival[];
}

/** A container that keeps a name without running. The object stays the same until the container is seen. */
export interface Absence {
  readonly host: string;
  readonly container: string;
  readonly sinceMs: number;
  /** A running copy waits for the name. */
  readonly hasRival: boolean;
}

/** Copies that run at the same time, or that wait for the kept copy. */
export interface NameConflict {
  readonly kept: KeptCopy;
  readonly isKeptRunning: boolean;
  readonly rivals: readonly Winner[];
}

/** An endpoint, which names the kept copy if it is another one. */
export interface ChosenEndpoint extends Winner {
  readonly yieldsTo?: KeptCopy;
}

interface Choice extends CopyChoice {
  readonly isRunning: boolean;
}

/** A rival that has stopped is remembered for longer than Docker waits between two restarts. */
export const RIVAL_MS = 120_000;
/** A choice that was made while records were arriving is revised for at most this long. */
export const TENTATIVE_MS = 10_000;

export class Copies {
  /** The kept copies that are not running, by the key of their name. */
  readonly absences = new Map<string, Absence>();
  readonly #groups = new Map<string, Set<Winner>>();
  readonly #choices = new Map<string, Choice>();
  /** When each tentative choice becomes final. */
  readonly #tentative = new Map<string, number>();
  /** The keys whose choice must be made again. */
  readonly #outdated = new Set<string>();
  readonly #marked = new WeakMap<Winner, ChosenEndpoint>();

  constructor(restored: readonly CopyChoice[]) {
    for (const choice of restored) {
      const key = nameKey(choice.kept.name);
      this.#choices.set(key, { ...choice, isRunning: false });
      this.#outdated.add(key);
    }
  }

  add(endpoint: Winner): void {
    if (isExempt(endpoint.name)) return;
    const { key } = identify(endpoint);
    this.#groups.getOrInsertComputed(key, () => new Set<Winner>()).add(endpoint);
    this.#outdated.add(key);
  }

  delete(endpoint: Winner): void {
    const { key } = identify(endpoint);
    const group = this.#groups.get(key);
    if (group?.delete(endpoint) === true && group.size === 0) this.#groups.delete(key);
    this.#outdated.add(key);
  }

  /** Gives up an absent copy. A rival gets its name at the next `update`. */
  release(key: string): void {
    this.#choices.delete(key);
    this.#outdated.add(key);
  }

  /** Call after the other commands. A new choice is tentative until the records of all hosts have arrived. */
  update(now: number, hasAllRecords: () => boolean): void {
    if (this.#outdated.size + this.#tentative.size === 0) return;
    const isComplete = hasAllRecords();
    for (const [key, untilMs] of this.#tentative) if (now >= untilMs) this.#tentative.delete(key);

    for (const key of this.#outdated) {
      if (this.#tentative.has(key)) this.#choices.delete(key);
      else if (!isComplete && !this.#choices.has(key)) this.#tentative.set(key, now + TENTATIVE_MS);
      this.#choose(now, key);
    }
    this.#outdated.clear();
    if (isComplete) this.#tentative.clear();
  }

  /** Returns the endpoint itself unless it yields, and the same object until the choice changes. */
  mark(endpoint: Winner): ChosenEndpoint {
    const kept = this.#choices.get(identify(endpoint).key)?.kept;
    if (kept === undefined || !yields(endpoint, kept)) return endpoint;
    if (this.#marked.get(endpoint)?.yieldsTo !== kept)
      this.#marked.set(endpoint, { ...endpoint, yieldsTo: kept });
    return this.#marked.get(endpoint)!;
  }

  conflicts(): NameConflict[] {
    return [...this.#choices].flatMap(([key, { kept, rivals: known, isRunning }]) => {
      const group = known.length === 0 ? [] : [...(this.#groups.get(key) ?? [])];
      const rivals = group.filter((each) => isSettled(each) && yields(each, kept) && sharesName(each, kept));
      return rivals.length === 0 ? [] : { kept, isKeptRunning: isRunning, rivals };
    });
  }

  stored(): CopyChoice[] {
    return Array.from(this.#choices.values(), ({ kept, rivals }) => ({
      kept,
      rivals: rivals.map(({ host, id }) => ({ host, id })),
    }));
  }

  #choose(now: number, key: string): void {
    const group = [...(this.#groups.get(key) ?? [])];
    const before = this.#choices.get(key);
    const rivals = (before?.rivals ?? []).filter(
      ({ goneMs = now }) => before?.isRunning !== true || now - goneMs < RIVAL_MS,
    );

    const running = group.filter(isSettled);
    const next =
      running.find((each) => before !== undefined && isCopy(each, before.kept)) ??
      running.filter((each) => !rivals.some((rival) => isCopy(each, rival))).sort(byStart)[0];
    const absence = this.absences.get(key);
    this.absences.delete(key);
    if (next !== undefined) return void this.#choices.set(key, choiceOf(now, next, group, rivals));

    const own = group.filter((each) => before !== undefined && isCopy(each, before.kept));
    if (before === undefined || rivals.length + own.length === 0) return void this.#choices.delete(key);

    const { kept } = before;
    this.#choices.set(key, { kept, rivals, isRunning: false });
    if (own.some(({ held }) => !held)) return;
    const hasRival = running.length > 0;
    const begun = { host: kept.host, container: kept.name, sinceMs: now, hasRival };
    this.absences.set(key, absence?.hasRival === hasRival ? absence : begun);
  }
}

/** Whether the endpoint leaves this name to another copy. `name` is in lower case. */
export function yieldsName({ yieldsTo }: ChosenEndpoint, name: string): boolean {
  return yieldsTo?.names.includes(name) === true;
}

/** Whether the endpoint leaves these mesh ports to another copy. */
export function yieldsPorts(
  { yieldsTo }: ChosenEndpoint,
  { protocol, hostPort, count }: PublishedPorts,
): boolean {
  return (yieldsTo?.ports ?? []).some(
    (kept) =>
      kept.protocol === protocol && kept.hostPort < hostPort + count && hostPort < kept.hostPort + kept.count,
  );
}

/** A copy on a host that is down counts as a rival, so that it does not take over when its host returns. */
function choiceOf(now: number, next: Winner, group: readonly Winner[], before: readonly Rival[]): Choice {
  const { name, id, project } = identify(next);
  const { owner: host, ports = [] } = next;
  const kept = { host, id, name, names: namesOf(next), ports, project, isReplica: declaresReplicas(next) };

  const known = group.filter((each) => each.held || isSettled(each));
  // A rival on another host stays one when it is recreated with another ID.
  const present = known
    .filter((each) => yields(each, kept))
    .map((each) => ({ host: each.owner, id: each.owner === host ? identify(each).id : undefined }));
  const gone = before
    .filter((rival) => !known.some((each) => isCopy(each, rival)))
    .map((rival) => ({ goneMs: now, ...rival }));
  return { kept, rivals: [...present, ...gone], isRunning: true };
}

function yields(endpoint: Winner, kept: KeptCopy): boolean {
  return !isCopy(endpoint, kept) && !(kept.isReplica && declaresReplicas(endpoint));
}

/** One container can have two interfaces on a network. */
function isCopy(endpoint: Winner, { host, id }: Copy): boolean {
  return endpoint.owner === host && (id === undefined || id === (identify(endpoint).id ?? id));
}

function sharesName(endpoint: Winner, { names }: KeptCopy): boolean {
  return namesOf(endpoint).some((name) => names.includes(name));
}

/** The order is the same on all hosts. */
function byStart(a: Winner, b: Winner): number {
  return startOf(a) - startOf(b) || (a.owner < b.owner ? -1 : 1);
}

/** Until 0.10.0: a host of 0.8.0 announces only the times of its claims, which its restart renews. */
function startOf({ startedMs, ips }: Winner): number {
  return startedMs ?? ips.find(({ isAssigned }) => isAssigned)?.sinceMs ?? 0;
}
