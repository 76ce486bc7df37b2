/**
 * Generates a history from a seed while the history runs, so that each step goes to a host that can act.
 * The result is plain text, which runs again without the generator.
 *
 * Uniform choice seldom lets two hosts touch one object during one mishap. So each round separates hosts,
 * decides about one network on both sides, disturbs a host, and heals. The moves are dealt from decks that
 * consecutive seeds share, so a few seeds play all of them. A last round runs commands at the same time.
 *
 * Each seed also draws the quality of its network and its disks, and how often a daemon crashes in a command.
 */
import { SeededRng, below, shuffle } from '../../proto/rng.ts';
import { commandsOf, isPossible } from './conditions.ts';
import type { World } from './world.ts';

/** Yields steps, and receives whether each was executed. */
type Steps<Result = void> = Generator<string, Result, boolean>;

/**
 * Steps with placeholders. H is the acting host and N the network. O is one other host throughout the move,
 * J a joining one, and ANY any host that can act. BOX and PORT are new in each step, and `(x|y)` is a
 * random choice.
 */
type Move = string;

/** In seconds: five minutes, an hour, 60 days and five years. */
const CLOCK_ERROR = `(${[300, 3_600, 5_184_000, 157_680_000].flatMap((each) => [each, -each]).join('|')})`;
const OPTION =
  '(policy=deny|policy=deny|policy=labels|policy=off|mesh=true|mesh=false|routed=true|guard=strict|guard=default|discovery=all|discovery=false|host-source=gateway|host-source=host)';
const LIST = '(red|red|blue|blue,red|*|-)';
const CREATE =
  'create H N (|encrypted=false|policy=labels|policy=labels encrypted=false|mesh=true|host-gateway=false)';
const RUN = 'run H N BOX (|||||10)';
const APPLY = `apply H N ${OPTION} (|rule=PORT|rule=PORT) (|port=PORT) (|||encrypted) (||prune)`;
/** These names and the alias of all containers have the same first candidate for their virtual IP. */
const NAME = '(proxy|web7|git7)';
/** That candidate and the next two. */
const CANDIDATE = '(170|170|171|172)';
const PUBLISH = `${RUN}; publish H N PORT`;

/** The moves on the two sides of a partition. */
const CONFLICTS: readonly (readonly [Move, Move])[] = [
  [`update H N ${OPTION}`, `update H N ${OPTION}`],
  ['update H N guard=strict; update H N guard=default; update H N mesh=false', 'update H N policy=deny'],
  ['encrypt H N', `update H N ${OPTION}; update H N ${OPTION}`],
  ['rules H N PORT', '(rules H N PORT|rules H N|project H N|confine H N PORT)'],
  [`create H blue; run H blue BOX`, 'create H blue (||policy=labels|mesh=true); run H blue BOX (||10)'],
  [PUBLISH, `${PUBLISH}; unpublish H N`],
  [RUN, `down H N; rm H N; ${CREATE}; ${RUN}`],
  [`divert H N (O|O H); ${RUN}`, `(divert H N O|divert H N|purge H N); ${CREATE}; ${RUN}`],
  [RUN, RUN],
  ['scale H N proxy 2; resolve H N', 'scale H N web7 2; resolve H N'],
  [`scale H N ${NAME} 2; resolve H N`, `run H N BOX ${CANDIDATE}; scale H N ${NAME} (1|2); resolve H N`],
  [APPLY, `(apply H N policy=deny rule=PORT|apply H N prune|update H N policy=labels|rules H N PORT)`],
];

const DECISIONS: readonly Move[] = [
  RUN,
  `${CREATE}; ${RUN}`,
  `update H N ${OPTION}`,
  'update H N policy=labels; wait 2; clock H -300; update H N policy=deny; clock H 0',
  'update H N host-gateway=(false|false|true)',
  'encrypt H N',
  'encrypt H N; purge H N; create H N (|encrypted=false); confirm H N',
  `divert H N (O|O H); ${RUN}`,
  `divert H N O; purge H N; create H N (||egress-via=none|egress-via=internet@H); ${RUN}`,
  'rules H N PORT',
  'rules H N PORT; wait 12; rules ANY N',
  'project H N',
  'confine H N PORT',
  'create H green; run H green BOX; wait 3; down H green; rm H green',
  PUBLISH,
  `publish H N PORT; wait 12; ${RUN}`,
  `${PUBLISH}; wait 12; unpublish ANY N`,
  `update H N mesh=true; ${PUBLISH}; wait 12; update ANY N mesh=false`,
  `${RUN}; alias H N BOX`,
  APPLY,
  `apply H N policy=labels rule=PORT port=PORT; ${RUN}; apply H N policy=deny (prune|rule=PORT)`,
  `apply H green ${OPTION} rule=PORT (|port=PORT); run H green BOX`,
  'block H N',
  `${RUN}; scale H N git7 2; resolve H N; wait 3; scale H N git7 (0|1); scale ANY N ${NAME} 2`,
  `scale H N ${NAME} 2; resolve H N; wait 12; run ANY N BOX ${CANDIDATE}; resolve H N`,
  'create H green; update H green policy=off; attach H green; (restart|reboot) H; wait 12; detach H green',
];

const MISHAPS: readonly Move[] = [
  'restart H',
  'stop H; start H',
  'kill H; start H',
  'damage H (rules.json|rules.json|network-uses.json)',
  'reboot H',
  'rename H H2; wait 5; tidy ANY H',
  'restore H',
  'restore H',
  'join H J; (cut J|wait 0); run J N BOX',
  'join H J; (cut J|wait 0); (reboot|restart) J; run J N BOX',
  'backup H; join H J; run J N BOX; restore H',
  `clock H ${CLOCK_ERROR}`,
  `clock H ${CLOCK_ERROR}; (reboot|restore) H; clock H 0`,
  'cancel H; (restart H|wait 0); knock H',
  'leave H; wait (1|15); heal; rejoin H ANY',
];

/** Joins two steps that run at the same time. The delays are within the usual waits of a command. */
const AND = '&(|| +1| +20| +900)';

const RACES: readonly Move[] = [
  `update H N policy=(labels|deny) ${AND} update H N ${OPTION}`,
  `update H N ${OPTION} ${AND} update O N ${OPTION}`,
  `(encrypt H N|divert H N O) ${AND} update (H|O) N ${OPTION}`,
  // An outbound list waits only if it turns the policy on, and another host uses the network.
  'update H N policy=off; run O N BOX; wait 2; confine H N PORT & (rules H N PORT|project H N)',
  `(rules H N PORT|project H N) ${AND} (rules|confine) O N PORT`,
  `${PUBLISH}; publish H N PORT ${AND} (publish H N PORT|publish O N PORT|unpublish H N)`,
  `${APPLY} ${AND} (update H N policy=deny|rules H N PORT|rules O N PORT|apply O N policy=labels rule=PORT)`,
  `run H N BOX ${AND} run (H|O) N BOX`,
  `update H N policy=deny ${AND} run (H|O) N BOX`,
];

/** `--add-networks` waits only for other administrators, so the last round needs two of them. */
const SECOND_ADMINISTRATOR = 'join H J; wait 72';
const WORKER = 'demote H O red; wait 12';
const ROLE_RACES: readonly Move[] = [
  `${WORKER}; grant H O blue & grant H O green`,
  `${WORKER}; grant H O blue ${AND} grant ANY O green`,
  `${WORKER}; demote H O red ${AND} demote ANY O ${LIST}`,
  `${WORKER}; demote H O ${LIST} ${AND} grant ANY O green`,
  `${WORKER}; cut H; demote H O -; (heal|wait 0); grant ANY O green; heal`,
];

/** Each seed has one kind of cluster, with the moves that need it. */
const KINDS: readonly { clusters: readonly string[]; moves: readonly Move[]; movesEach: number }[] = [
  {
    clusters: ['a w', 'a b w', 'a b w', 'a b w x', 'a b c w'],
    moves: ['expel H O', 'replace H', 'expel H O; wait 15; retire ANY O'],
    movesEach: 2,
  },
  {
    clusters: ['a b', 'a b c', 'a b c', 'a b c', 'a b c e'],
    moves: [
      'reinstall H',
      'reinstall H; cut H',
      'reset H',
      'slip H O (1|40)',
      'retire H O',
      'reclaim H O',
      'forget H O',
      'join H J; heal; wait 72; retire ANY H',
      'join H J; heal; wait 72; uproot ANY H',
    ],
    movesEach: 3,
  },
  {
    clusters: ['a b', 'a b c', 'a p', 'a b p', 'a b p', 'a y', 'a y b', 'a y b p'],
    moves: [
      `demote H O ${LIST}`,
      `demote H O ${LIST}; wait 2; demote ANY O ${LIST}`,
      `demote H O ${LIST}; restore ANY`,
      `join H J ${LIST}; run J red BOX`,
      'join H J red; wait 3; promote H J',
      'promote H O',
      'checkpoint H',
      'slip H O (1|40)',
      'reinstall H',
    ],
    movesEach: 3,
  },
];

/** See history.ts. */
const IMPAIRMENTS = '(||loss=1|loss=2|loss=5) (||delay=5|delay=20|delay=80) (|write=1|write=50|write=200)';

/** The share of the commands during which a daemon crashes, in percent. */
const CRASH_RATES = [0, 5, 5, 15];
/** Most commands change the disk a few times, so the last choice is the instant after the answer. */
const CRASH = '(crash|blackout|blackout) (1|2|3|4|5|6|8|11|99|99|99|99)';
/** These verbs are no commands, or themselves end or suspend the host's membership. */
const WITHOUT_CRASH =
  /^(wait|heal|cut|kill|stop|start|restart|rename|reboot|damage|clock|backup|restore|reinstall|replace|checkpoint|knock|leave|reset|resolve)\b/;

const NEWCOMERS = ['d', 'f', 'g', 'h', 'i', 'j', 'k', 'l', 'm', 'n', 'o'];
const HOSTS_MAX = 5;
const ROUNDS = 2;
const DECISIONS_EACH = 2;
const RACES_EACH = 2;

/**
 * Deals `count` cards for this turn. Consecutive turns empty the deck before it is shuffled again. Each deck
 * is shuffled differently, so that no card of one deck comes with the same card of another.
 */
function deal<Card>(deck: readonly Card[], turn: number, count: number): Card[] {
  return Array.from({ length: count }, (_, index) => {
    const position = (turn >>> 0) * count + index;
    const cards = [...deck];
    shuffle(new SeededRng(Math.floor(position / deck.length)).fork(deck.join()), cards);
    return cards[position % deck.length]!;
  });
}

export class HistoryGenerator {
  readonly header: string;
  readonly #rng: SeededRng;
  /** The number of seeds before this one. */
  readonly #turn: number;
  readonly #kind: (typeof KINDS)[number];
  readonly #crashRate: number;
  #world!: World;
  #count = 0;

  constructor(seed: number) {
    this.#rng = new SeededRng(seed).fork('history');
    this.#turn = (seed - 1) >>> 0;
    this.#kind = KINDS[(this.#turn + 1) % KINDS.length]!;
    this.header = this.#fill(`cluster ${seed} ${this.#pick(this.#kind.clusters)} ${IMPAIRMENTS}`, {});
    this.#crashRate = this.#pick(CRASH_RATES);
  }

  *steps(world: World): Steps {
    this.#world = world;
    const turn = this.#turn;
    const { moves, movesEach } = this.#kind;
    const decisions = deal(DECISIONS, turn, ROUNDS * DECISIONS_EACH);
    const mishaps = deal(MISHAPS, turn, ROUNDS);
    const special = deal(moves, Math.floor(turn / KINDS.length), movesEach);

    yield* this.#prepare();
    for (const conflict of deal(CONFLICTS, turn, ROUNDS)) {
      const network = this.#pick(['red', 'red', 'red', 'blue']);
      const [apart, other] = yield* this.#separate();
      const sides = this.#shuffled([apart, other]);
      for (const [index, move] of conflict.entries()) yield* this.#play(move, sides[index], network);
      for (const hand of this.#shuffled([mishaps, special, decisions]))
        yield* this.#playOne(hand, this.#pick(sides), network);

      yield* this.#play(`wait (0|2|15); heal`);
      if (isPossible(world, `start ${apart}`)) yield `start ${apart}`;
      for (const hand of this.#shuffled([special, decisions]))
        yield* this.#playOne(hand, this.#pick(sides), network);
      yield* this.#play('wait (1|10|10|72)');
    }

    // The remaining moves need a quiet cluster.
    for (const move of [...decisions, ...mishaps, ...special]) {
      if (!world.isWhole && !this.#canPlay(move)) yield* this.#play('heal; wait 72');
      yield* this.#play(move);
    }

    yield* this.#race();
  }

  *#race(): Steps {
    // A host that has just become unreachable makes the commands wait longest.
    yield* this.#play('(cut H|wait 0|wait 0)');
    for (const move of deal(RACES, this.#turn, RACES_EACH)) yield* this.#play(move);
    if (!this.#world.roles.hasWorkers) return;

    if (!this.#world.isWhole) yield* this.#play('heal; wait 72');
    const turnOfKind = Math.floor(this.#turn / KINDS.length);
    for (const move of deal(ROLE_RACES, turnOfKind, RACES_EACH)) {
      const { hosts, roles } = this.#world;
      const administrators = hosts.filter((host) => roles.isAdmin(host));
      if (administrators.length < 2) yield* this.#play(SECOND_ADMINISTRATOR);

      const worker = hosts.find((host) => !roles.isAdmin(host) && !host.isEphemeral);
      yield* this.#play(move.replaceAll(/\bO\b/g, worker?.name ?? 'O'));
    }
  }

  *#prepare(): Steps {
    const names = this.#names();
    const early = this.#pick([undefined, undefined, undefined, this.#pick(names)]);
    if (early !== undefined) yield* this.#play(`clock H ${CLOCK_ERROR}`, early);

    yield* this.#play(`${CREATE}; (rules H N 80|wait 0); wait 1`);
    for (const [index, name] of names.entries()) {
      if (index === 0 || below(this.#rng, 2) === 0) yield `backup ${name}`;
      for (let left = below(this.#rng, 3); left > 0; left--) yield* this.#play(RUN, name);
    }
    if (early !== undefined) yield* this.#play('restart H; clock H 0', early);
    yield 'wait 12';
    for (const name of names) if (isPossible(this.#world, `resolve ${name} red`)) yield `resolve ${name} red`;
  }

  /** Returns a host of each side. */
  *#separate(): Steps<[string, string]> {
    if (this.#world.hosts.length === 1) yield* this.#play('join H J; wait 12');
    const [apart = '', other = apart, third = apart] = this.#names();
    yield this.#fill(`(cut H|cut H|cut H|cut H ${third}|kill H|stop H)`, { H: apart });
    yield* this.#play('wait (0|2|15|40|110)');
    return [apart, other];
  }

  /** Plays the first move that is possible. If its last step fails, the move returns to the hand. */
  *#playOne(hand: Move[], host: string, network: string): Steps {
    const index = hand.findIndex((move) => this.#canPlay(move));
    if (index < 0) return;
    const [move = ''] = hand.splice(index, 1);
    if (!(yield* this.#play(move, host, network))) hand.push(move);
  }

  #canPlay(move: Move): boolean {
    return this.#cast(move.split('; ')[0]!, undefined, 'red') !== undefined;
  }

  /** Prefers the given host and network. Returns whether the last step was executed. */
  *#play(move: Move, host?: string, network = 'red'): Steps<boolean> {
    const lines = move.split('; ');
    const cast = this.#cast(lines[0]!, host, network) ?? this.#cast(lines[0]!, host, 'red');
    if (cast === undefined) return false;

    let isExecuted = yield this.#withCrash(cast.first);
    for (const line of lines.slice(1)) {
      const chosen = this.#fill(line, cast.names);
      const choices = this.#names().map((name) => chosen.replace('ANY', name));
      isExecuted = yield this.#withCrash(choices.find((each) => this.#canAct(each)) ?? choices[0]!);
    }
    return isExecuted;
  }

  #withCrash(line: string): string {
    const mayCrash = !WITHOUT_CRASH.test(line) && !line.includes('&');
    return mayCrash && below(this.#rng, 100) < this.#crashRate ? `${this.#fill(CRASH, {})} ${line}` : line;
  }

  /** Chooses the hosts of a move so that its first step can succeed. */
  #cast(
    line: string,
    preferred: string | undefined,
    network: string,
  ): { first: string; names: Record<string, string> } | undefined {
    const chosen = this.#fill(line, {});
    const hosts = this.#names();
    const taken = [...this.#world.retired.map(({ name }) => name), ...hosts];
    const newcomer = NEWCOMERS.find((name) => !taken.includes(name))!;

    for (const host of preferred === undefined ? hosts : [preferred, ...hosts])
      for (const other of hosts.length > 1 ? hosts.filter((each) => each !== host) : hosts) {
        const names = { H: host, J: newcomer, N: network, O: other };
        const first = this.#fill(chosen, names);
        if (this.#canAct(first)) return { first, names };
      }
    return undefined;
  }

  #canAct(line: string): boolean {
    return isPossible(this.#world, line) && commandsOf(line).every(({ step }) => this.#isWanted(step));
  }

  /** A worker's commands that change the cluster are refused. Few are drawn, to check just that. */
  #isWanted(line: string): boolean {
    const [verb = '', name = ''] = line.split(' ');
    if (verb === 'join') return this.#world.hosts.length < HOSTS_MAX;

    const needsAdministrator =
      /^(create|update|divert|encrypt|rm|purge|rules|project|confine|apply|(un)?publish)$/.test(verb);
    return (
      !needsAdministrator || this.#world.roles.isAdmin(this.#world.host(name)!) || below(this.#rng, 8) === 0
    );
  }

  #fill(line: string, names: Readonly<Record<string, string>>): string {
    return line
      .replaceAll(/\(([^)]*)\)/g, (_, choices: string) => this.#pick(choices.split('|')))
      .replaceAll(/\b[HJNO](?=2?\b)/g, (placeholder) => names[placeholder] ?? placeholder)
      .replaceAll('BOX', () => `box${++this.#count}`)
      .replaceAll('PORT', () => `${++this.#count}`)
      .replaceAll(/ +/g, ' ')
      .trim();
  }

  #names(): string[] {
    return this.#shuffled(this.#world.hosts.map(({ name }) => name));
  }

  #shuffled<T>(items: T[]): T[] {
    shuffle(this.#rng, items);
    return items;
  }

  #pick<T>(choices: readonly T[]): T {
    return choices[below(this.#rng, choices.length)]!;
  }
}
