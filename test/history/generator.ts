/**
 * Generates a history from a seed. Uniform choice seldom lets two hosts touch one object during one mishap.
 * So each round separates hosts, decides about one network on both sides, disturbs a host, and heals.
 */
import { SeededRng, below } from '../../proto/rng.ts';
import { NETWORKS } from './steps.ts';

const CLUSTERS = ['a b', 'a b', 'a b c', 'a b c', 'a b c e', 'a w', 'a b w', 'a b w x', 'a b c w'];
/** Every third history has roles. */
const WITH_WORKERS = ['a b', 'a b', 'a b c', 'a p', 'a b p', 'a y', 'a y b', 'a y b p'];
const LISTS = ['red', 'red', 'blue', 'blue,red', '*', '-'];
const UPDATES = [
  'policy=deny',
  'policy=deny',
  'policy=labels',
  'policy=off',
  'mesh=true',
  'mesh=false',
  'routed=true',
  'guard=strict',
  'guard=default',
];
/** In seconds: five minutes, an hour, 60 days and five years. */
const CLOCK_ERRORS = [300, 3_600, 5_184_000, 157_680_000].flatMap((seconds) => [seconds, -seconds]);

export function generate(seed: number): string {
  const rng = new SeededRng(seed).fork('history');
  const pick = <T>(choices: readonly T[]): T => choices[below(rng, choices.length)]!;
  const times = (most: number, make: () => string[]): string[] =>
    Array.from({ length: below(rng, most + 1) }, make).flat();
  const hasRoles = seed % 3 === 2;
  const hosts = pick(hasRoles ? WITH_WORKERS : CLUSTERS).split(' ');
  let count = 0;

  const create = (on: string): string =>
    `create ${on} ${pick(['', '', 'policy=labels', 'policy=labels', 'mesh=true', 'host-gateway=false'])}`.trim();
  const run = (on: string): string => `run ${on} box${++count}${pick(['', '', '', '', '', ' 10'])}`;
  /** `on` is a host and a network. */
  const decisions: ((on: string) => string[])[] = [
    (on) => [run(on)],
    (on) => [`create ${on}`, run(on)],
    (on) => [create(on), run(on)],
    (on) => [`update ${on} ${pick(UPDATES)}`],
    (on) => [`update ${on} ${pick(UPDATES)}`, `update ${on} ${pick(UPDATES)}`],
    (on) => [`encrypt ${on}`, ...times(1, () => [`down ${on}`, `rm ${on}`, `create ${on}`])],
    (on) => [
      pick([
        `rules ${on} ${++count}`,
        `rules ${on} ${++count}`,
        `rules ${on}`,
        `project ${on}`,
        `confine ${on} ${count + 1}`,
      ]),
    ],
    (on) => [`down ${on}`, `rm ${on}`, ...times(1, () => [`create ${on}`, run(on), `confirm ${on}`])],
  ];
  const disturb = (host: string): string[] =>
    pick([
      [`restart ${host}`],
      [`restart ${host}`],
      [`stop ${host}`, `start ${host}`],
      [`damage ${host} ${pick(['rules.json', 'rules.json', 'network-uses.json'])}`],
      [`reboot ${host}`],
      [`rename ${host} ${host}2`, ...times(1, () => ['wait 5', `tidy ${pick(hosts)} ${host}`])],
      [`restore ${host}`],
      [`join ${host} d`, ...times(1, () => ['cut d']), ...pick(decisions)('d red')],
      [`backup ${host}`, `join ${host} d`, ...pick(decisions)('d red'), `restore ${host}`],
      [`expel ${host} w`],
      [`reinstall ${host}`],
      [`reinstall ${host}`, `cut ${host}`],
      [`clock ${host} ${pick(CLOCK_ERRORS)}`],
      [`clock ${host} ${pick(CLOCK_ERRORS)}`, `${pick(['reboot', 'restore'])} ${host}`, `clock ${host} 0`],
      [`slip ${host} ${pick(hosts)} ${pick([1, 40])}`],
      [`retire ${host} ${pick(hosts)}`],
    ]);

  function changeRoles(): string[] {
    if (!hasRoles) return [];
    const other = pick(hosts);
    const host = pick(hosts.filter((each) => each !== other && each < 'p').concat(hosts[1]!));
    const demote = `demote ${host} ${other} ${pick(LISTS)}`;
    return pick([
      [demote],
      [demote],
      [demote, `restore ${pick(hosts)}`],
      [`promote ${host} ${other}`],
      [`join ${host} q ${pick(LISTS)}`, run('q red')],
      [],
    ]);
  }

  function round(): string[] {
    const network = pick(['red', 'red', ...NETWORKS]);
    const apart = [...new Set([pick(hosts), ...times(1, () => [pick(hosts)])])];
    const other = pick(hosts.filter((host) => host !== apart[0]));
    const [subject, disturbed] = [pick(decisions), pick([apart[0]!, other])];
    const decide = (host: string): string[] => pick([subject, pick(decisions)])(`${host} ${network}`);
    return [
      pick([
        `cut ${apart.join(' ')}`,
        `cut ${apart.join(' ')}`,
        `cut ${apart[0]}`,
        `kill ${apart[0]}`,
        `stop ${apart[0]}`,
      ]),
      `wait ${pick([0, 2, 15, 40, 110])}`,
      ...changeRoles(),
      ...decide(apart[0]!),
      ...decide(other),
      ...changeRoles(),
      ...times(2, () => [...disturb(disturbed), ...decide(disturbed)]),
      `wait ${pick([0, 2, 15])}`,
      'heal',
      `start ${apart[0]}`,
      ...times(1, () => [...disturb(disturbed), ...decide(disturbed)]),
    ];
  }

  const creator = pick(hosts);
  const early = pick([undefined, undefined, undefined, pick(hosts)]);
  return [
    `cluster ${seed} ${hosts.join(' ')}`,
    ...(early === undefined ? [] : [`clock ${early} ${pick(CLOCK_ERRORS)}`]),
    create(`${creator} red`),
    ...times(1, () => [`rules ${creator} red 80`]),
    'wait 1',
    ...hosts.flatMap((host) => [
      ...times(1, () => [`backup ${host}`]),
      ...times(2, () => [run(`${host} red`)]),
    ]),
    ...(early === undefined ? [] : [`restart ${early}`, `clock ${early} 0`]),
    'wait 12',
    ...changeRoles(),
    ...(hasRoles ? pick([[], [], [], ['wait 12', `checkpoint ${pick(['a', 'b'])}`]]) : []),
    ...round(),
    ...times(1, () => [`wait ${pick([1, 10, 75])}`, ...round()]),
  ].join('; ');
}
