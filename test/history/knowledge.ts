/**
 * Models what each host must know by now, from the history alone. A host knows its own commands at once, and
 * all that another host knows once the two have been in contact for long enough. It may know more.
 */

/** The deadline for two hosts to find each other after a start or a partition, and to catch up. */
export const CONTACT_MS = 60_000;
/** The deadline for a change to pass between two hosts that have caught up. */
export const SPREAD_MS = 10_000;

export class Knowledge {
  /** Identifies the commands that run at the same time, while they run. */
  overlap: object | undefined;
  /** Since when each host has known each fact. A fact is any object. */
  readonly #facts = new Map<string, Map<object, number>>();
  /** The start of each uninterrupted contact, by the two names. */
  #contacts = new Map<string, number>();
  #now = 0;

  /** Each pair is two running members that can reach each other. A worker forwards no fact. */
  advance(
    now: number,
    pairs: readonly (readonly [string, string])[],
    isWorker: (host: string) => boolean,
  ): void {
    this.#now = now;
    this.#contacts = new Map(pairs.map((pair) => [pair.join(), this.#contacts.get(pair.join()) ?? now]));

    for (const [from, to] of pairs) {
      if (!this.areInContact(from, to) || isWorker(from)) continue;
      for (const [fact, sinceMs] of this.#of(from)) if (now - sinceMs >= SPREAD_MS) this.learn(to, fact);
    }
  }

  /** Declares that the hosts of a new cluster have found each other. */
  settle(): void {
    for (const pair of this.#contacts.keys()) this.#contacts.set(pair, -Infinity);
  }

  areInContact(a: string, b: string, forMs = CONTACT_MS): boolean {
    return this.#now - (this.#contacts.get(`${a},${b}`) ?? Infinity) >= forMs;
  }

  learn(host: string, fact: object): void {
    this.#of(host).getOrInsertComputed(fact, () => this.#now);
  }

  knows(host: string, fact: object): boolean {
    return this.#of(host).has(fact);
  }

  factsOf(host: string): object[] {
    return [...this.#of(host).keys()];
  }

  replace(host: string, facts: readonly object[]): void {
    this.#facts.set(host, new Map(facts.map((fact) => [fact, this.#now])));
  }

  #of(host: string): Map<object, number> {
    return this.#facts.getOrInsertComputed(host, () => new Map());
  }
}

export interface Change {
  /** A command that extends a list or copies a value corrects this when it has returned. */
  value: string;
  /** The latest time that an author's clock has shown, up to this change. */
  readonly latestClockMs: number;
  readonly replaces: Change[];
  readonly author?: string;
  readonly overlap?: object | undefined;
  /** The command changes another setting of the same record, and only copies this value. */
  readonly isCopy?: boolean;
}

/**
 * One setting that any host can change. A change replaces those that its author knew, and those that were
 * earlier by the authors' clocks too. Of two changes at the same time, either may win. But on one host, a
 * copied value never wins, because that would mean that the command has written an outdated record.
 */
export class Setting {
  readonly changes: Change[];
  readonly #knowledge: Knowledge;

  constructor(knowledge: Knowledge, initial: string) {
    this.#knowledge = knowledge;
    this.changes = [{ value: initial, latestClockMs: -Infinity, replaces: [] }];
  }

  /** Call when a command starts. Its author learns the returned fact when the command has succeeded. */
  begin(author: string, clockMs: number, value: string, isCopy = false): Change {
    const { overlap } = this.#knowledge;
    const rivals = this.changes.filter((each) => overlap !== undefined && each.overlap === overlap);
    const replaces = this.changes
      .filter((each) => !rivals.includes(each))
      .filter((each) => each.latestClockMs < clockMs || this.#knowledge.knows(author, each));

    const latestClockMs = Math.max(clockMs, this.changes.at(-1)!.latestClockMs);
    const change: Change = { value, latestClockMs, replaces, author, overlap, isCopy };
    this.changes.push(change);

    for (const rival of rivals.filter((each) => each.author === author)) {
      if (isCopy && !rival.isCopy) rival.replaces.push(change);
      if (!isCopy && rival.isCopy) replaces.push(rival);
    }
    return change;
  }

  /** Call when the command was refused. */
  cancel(change: Change): void {
    const index = this.changes.indexOf(change);
    if (index >= 0) this.changes.splice(index, 1);
  }

  /** The values that the host may have now. */
  valuesOn(host: string): string[] {
    const known = this.changes.filter((change) => this.#knowledge.knows(host, change));
    const replaced = new Set(known.flatMap(({ replaces }) => replaces));
    return this.changes.flatMap((change) => (replaced.has(change) ? [] : change.value));
  }
}
