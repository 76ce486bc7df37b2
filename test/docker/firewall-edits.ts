/**
 * Random edits of a Docker host's firewall, and the manual's account of their results. The test compares that
 * account with a real bridge as well as with overlayd.
 */
import { below, shuffle } from '../../proto/rng.ts';
import type { SeededRng } from '../../proto/rng.ts';

export type Direction = 'inbound' | 'outbound';
export type Verdict = 'answered' | 'refused' | 'silent';

/**
 * The only lasting differences from a bridge that the test tolerates. docs/internals/host.md lists them,
 * and a fourth: a refilled default chain denies connections until overlayd has adapted. The test tolerates
 * that by letting overlayd repair its rules after each step.
 */
export const DIFFERENCES = {
  appendedBan: "a ban behind Docker's rules applies",
  returningChain: "a chain behind Docker's rules that returns some packets applies",
  flush: 'overlayd restores its jump and calls DOCKER-USER after a flush of FORWARD',
} as const;

export interface Expectation {
  readonly bridge: Verdict;
  readonly overlayd: Verdict;
  readonly difference?: string;
}

/** A shell command, or a restart of overlayd. */
export type Step = string;
export const RESTART = 'restart overlayd';

interface Rule {
  readonly matches: string;
  readonly target: string;
  /** The connections whose first packet matches. */
  readonly hits: readonly Direction[];
}

/** `front` and `back` are the parts of FORWARD before and behind Docker's rules. */
type Place = 'front' | 'back' | 'DOCKER-USER' | 'bans' | 'site';

const BOTH = ['inbound', 'outbound'] as const;
const PLACES = ['front', 'back', 'DOCKER-USER', 'bans', 'site'] as const;
const always = (target: string): Rule => ({ matches: '', target, hits: BOTH });
const REPLIES: Rule = { matches: '-m conntrack --ctstate RELATED,ESTABLISHED', target: 'ACCEPT', hits: [] };
const chainOf = (place: Place): string => (place === 'front' || place === 'back' ? 'FORWARD' : place);

export class FirewallEdits {
  readonly #rng: SeededRng;
  readonly #client: string;
  readonly #bans: readonly Rule[];
  readonly #rules: Record<Place, Rule[]> = { front: [], back: [], 'DOCKER-USER': [], bans: [], site: [] };
  /** The rules that an edit may delete, oldest first. */
  #temporary: (readonly [Place, Rule])[] = [];
  readonly #ids = new Map<Rule, number>();
  #policy = 'DROP';
  #isFlushed = false;

  /** `client` connects to the containers' port 81, and the containers connect to `server`. */
  constructor(rng: SeededRng, client: string, server: string) {
    this.#rng = rng;
    this.#client = client;
    this.#bans = [
      { matches: `-s ${client}`, target: 'REJECT', hits: ['inbound'] },
      { matches: '-p tcp --dport 81', target: 'REJECT', hits: ['inbound'] },
      { matches: `-d ${server}`, target: 'REJECT', hits: ['outbound'] },
      { matches: '-s 203.0.113.9', target: 'DROP', hits: [] },
      { matches: '-m conntrack --ctstate INVALID', target: 'DROP', hits: [] },
    ];
  }

  /**
   * Each round makes every kind of edit once, in random order. `expected` describes the firewall after the
   * step that was yielded last. The last step removes the operator's rules.
   */
  *steps(rounds: number): Iterable<Step> {
    yield 'iptables -P FORWARD DROP && iptables -F DOCKER-USER && iptables -N bans && iptables -N site';
    yield* this.#refill('site', [REPLIES, always('REJECT')]);
    yield this.#put('back', '-A', always('bans'));
    yield this.#put('back', '-A', always('site'));
    for (let round = 0; round < rounds; round++) {
      const edits = this.#edits();
      shuffle(this.#rng, edits);
      for (const edit of edits) {
        yield* edit();
        // A firewall that refuses everything would hide the effects of further edits.
        while (this.#temporary.length > below(this.#rng, 4) + 1) yield this.#deleteOne();
      }
    }
    const deletions = PLACES.flatMap((place) =>
      [...this.#rules[place]].map((each) => this.#delete(place, each)),
    );
    yield [...deletions, 'iptables -X bans', 'iptables -X site'].join(' && ');
  }

  expected(direction: Direction): Expectation {
    const { front, back, 'DOCKER-USER': dockerUser } = this.#rules;
    const verdict = (rules: readonly Rule[]): Verdict =>
      this.#denial(rules, direction) === undefined ? 'answered' : 'refused';
    if (this.#isFlushed) {
      const bridge = this.#policy === 'DROP' ? 'silent' : 'answered';
      return { bridge, overlayd: verdict(dockerUser), difference: DIFFERENCES.flush };
    }
    const bridge = verdict([...front, ...dockerUser]);
    const end = back.findIndex((rule) => this.#isDefault(rule));
    const denial = this.#denial(end < 0 ? back : back.slice(0, end), direction);
    if (bridge === 'refused' || denial === undefined) return { bridge, overlayd: bridge };
    const difference = denial.matches === '' ? DIFFERENCES.returningChain : DIFFERENCES.appendedBan;
    return { bridge, overlayd: 'refused', difference };
  }

  #edits(): (() => Iterable<Step>)[] {
    const ban = (): Rule => this.#pick(this.#bans);
    const add = (place: Place, flag: '-I' | '-A', rule: () => Rule) => (): Step[] => [
      this.#put(place, flag, rule(), true),
    ];
    return [
      add('front', '-I', ban),
      add('back', '-A', ban),
      add('DOCKER-USER', this.#pick(['-I', '-A'] as const), ban),
      add('bans', this.#pick(['-I', '-A'] as const), ban),
      add('site', '-I', ban),
      add('site', '-I', () => ({ matches: `-s ${this.#client}`, target: 'RETURN', hits: ['inbound'] })),
      add('front', '-I', () => always(this.#pick(['REJECT', 'bans']))),
      add('back', '-A', () => always(this.#pick(['REJECT', 'DROP']))),
      () => this.#moveToEnd(this.#pick(this.#rules.back)),
      () => this.#refill('site', [REPLIES, ban(), always('REJECT')]),
      () => this.#refill(this.#pick(['bans', 'DOCKER-USER'] as const), []),
      () => this.#flushForward(),
      () => [`iptables -P FORWARD ${(this.#policy = this.#policy === 'DROP' ? 'ACCEPT' : 'DROP')}`],
      () => ['iptables -D FORWARD -j OVERLAYD'],
      () => [RESTART],
    ];
  }

  *#refill(place: Place, rules: readonly Rule[]): Iterable<Step> {
    this.#rules[place] = [];
    this.#temporary = this.#temporary.filter(([each]) => each !== place);
    yield `iptables -F ${place}`;
    for (const rule of rules) yield this.#put(place, '-A', rule, this.#bans.includes(rule));
  }

  *#moveToEnd(rule: Rule): Iterable<Step> {
    this.#rules.back = [...this.#rules.back.filter((each) => each !== rule), rule];
    yield `${this.#command('-D', 'back', rule)} && ${this.#command('-A', 'back', rule)}`;
  }

  *#flushForward(): Iterable<Step> {
    this.#isFlushed = true;
    yield "iptables -S FORWARD | grep -v OVERLAYD | sed 's/^/iptables /' >/run/forward && iptables -F FORWARD";
    this.#isFlushed = false;
    yield 'sh -e /run/forward';
  }

  #put(place: Place, flag: '-I' | '-A', kind: Rule, isTemporary = false): Step {
    const rule = { ...kind };
    this.#ids.set(rule, this.#ids.size);
    this.#rules[place][flag === '-I' ? 'unshift' : 'push'](rule);
    if (isTemporary) this.#temporary.push([place, rule]);
    return this.#command(flag, place, rule);
  }

  #deleteOne(): Step {
    return this.#delete(...this.#pick(this.#temporary));
  }

  #delete(place: Place, rule: Rule): Step {
    this.#rules[place] = this.#rules[place].filter((each) => each !== rule);
    this.#temporary = this.#temporary.filter(([, each]) => each !== rule);
    return this.#command('-D', place, rule);
  }

  /** The comment tells equal rules apart. */
  #command(flag: string, place: Place, rule: Rule): Step {
    const comment = `-m comment --comment rule${this.#ids.get(rule)}`;
    return `iptables ${flag} ${chainOf(place)} ${rule.matches} ${comment} -j ${rule.target}`;
  }

  #called({ target }: Rule): readonly Rule[] | undefined {
    return target === 'bans' || target === 'site' ? this.#rules[target] : undefined;
  }

  #isDefault(rule: Rule): boolean {
    const called = this.#called(rule);
    if (called === undefined) return rule.matches === '';
    return called.some(({ matches }) => matches === '') && called.every(({ target }) => target !== 'RETURN');
  }

  /** The rule that denies the first packet of a connection. */
  #denial(rules: readonly Rule[], direction: Direction): Rule | undefined {
    for (const rule of rules.filter(({ hits }) => hits.includes(direction))) {
      if (rule.target === 'RETURN') return undefined;
      const called = this.#called(rule);
      const denial = called === undefined ? rule : this.#denial(called, direction);
      if (denial !== undefined) return denial;
    }
    return undefined;
  }

  #pick<T>(list: readonly T[]): T {
    return list[below(this.#rng, list.length)]!;
  }
}
