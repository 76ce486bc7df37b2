/**
 * Chooses the few hosts that republish cluster-wide records, so that they survive their author.
 *
 * Definitions and removals of networks are announced by two hosts: their author while it is alive, and the
 * live hosts whose names sort first. If there are fewer, other hosts step in, each after a delay that grows
 * with its position in the order, and withdraw when the responsible hosts have taken over. So a host that was
 * away also restores records that only it still has.
 */
const COPIES = 2;
/** Delay after start, because the responsible hosts may not be known yet. */
const QUIET_START_MS = 10_000;
const STEP_MS = 500;
const STEPS_MAX = 60;
/** A redundant host withdraws only after it has seen the others this long. */
const OVERLAP_MS = 30_000;

export interface Item {
  /** Key of the record. */
  readonly key: string;
  readonly author: string;
}

export interface Announcers {
  readonly self: string;
  /** Live hosts that support the state protocol, this one included. */
  readonly live: readonly string[];
  /** Hosts that announce each key, this one included. */
  readonly announcers: ReadonlyMap<string, ReadonlySet<string>>;
}

export interface Plan {
  readonly announce: readonly string[];
  readonly withdraw: readonly string[];
  /** When to check again if nothing changes. */
  readonly nextMs: number;
}

interface Waiting {
  readonly what: 'announce' | 'withdraw';
  readonly sinceMs: number;
}

const NOBODY: ReadonlySet<string> = new Set();

export class RepublishPlanner {
  readonly #startMs: number;
  readonly #waiting = new Map<string, Waiting>();

  constructor(now: number) {
    this.#startMs = now;
  }

  plan(now: number, items: Iterable<Item>, { self, live, announcers }: Announcers): Plan {
    const alive = new Set(live);
    const order = [...alive].sort();
    const place = Math.min(order.indexOf(self), STEPS_MAX);
    const plan = { announce: [] as string[], withdraw: [] as string[], nextMs: Infinity };
    const before = new Map(this.#waiting);
    this.#waiting.clear();
    for (const { key, author } of items) {
      const announcing = announcers.get(key) ?? NOBODY;
      const responsible = responsibleHosts(author, alive, order);
      const want = wanted(self, author, responsible, announcing, alive);
      if (want === undefined) continue;
      const known = before.get(key);
      const waiting = known?.what === want ? known : { what: want, sinceMs: now };
      const dueMs = this.#dueMs(waiting, author === self, responsible.includes(self) ? 0 : place);
      if (now >= dueMs) plan[want].push(key);
      else {
        this.#waiting.set(key, waiting);
        plan.nextMs = Math.min(plan.nextMs, dueMs);
      }
    }
    return plan;
  }

  waitingKeys(): Iterable<string> {
    return this.#waiting.keys();
  }

  #dueMs({ what, sinceMs }: Waiting, isOurs: boolean, place: number): number {
    if (what === 'withdraw') return sinceMs + OVERLAP_MS;
    return isOurs ? sinceMs : Math.max(sinceMs, this.#startMs + QUIET_START_MS) + place * STEP_MS;
  }
}

function responsibleHosts(
  author: string,
  alive: ReadonlySet<string>,
  order: readonly string[],
): readonly string[] {
  if (!alive.has(author)) return order.slice(0, COPIES);
  const others = order.slice(0, COPIES).filter((name) => name !== author);
  return [author, ...others.slice(0, COPIES - 1)];
}

function wanted(
  self: string,
  author: string,
  responsible: readonly string[],
  announcing: ReadonlySet<string>,
  alive: ReadonlySet<string>,
): Waiting['what'] | undefined {
  if (announcing.has(self)) {
    const isRedundant =
      self !== author && !responsible.includes(self) && responsible.every((name) => announcing.has(name));
    return isRedundant ? 'withdraw' : undefined;
  }
  if (responsible.includes(self)) return 'announce';
  let others = 0;
  for (const name of announcing) if (alive.has(name)) others++;
  return others < COPIES ? 'announce' : undefined;
}
