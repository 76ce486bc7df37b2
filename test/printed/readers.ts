/** Says which command the reader of a message has typed, and so which flags the message may name. */

/**
 * The commands that print the errors of a file, for files that define no command themselves. "docker" stands
 * for `network create` and `run` of Docker and Podman, which print the errors of the drivers.
 */
const READERS: readonly (readonly [file: RegExp, ...commands: string[]])[] = [
  [/^agent\/program\./, ''],
  [/enrolment\/(adoption|adoption-checks|cli\/adopt)\./, 'init'],
  [/enrolment\/invitations\./, 'invite'],
  [/enrolment\/roles\./, 'peers demote'],
  [/enrolment\/last-administrator\./, 'leave'],
  [/identity\/identity-control\./, 'peers rm'],
  [/underlay\/own-address-port\./, 'init'],
  [/inspect\/explain\//, 'explain'],
  [/doctor\/split-project-fix\./, 'compose'],
  [/commands\/rules\/(changes|scope|warnings)\./, 'policy apply'],
  [
    /networks\/(definitions\/creation|host-gateway|network-spec|option-table|cli\/option-flags)\./,
    'networks create',
  ],
  [
    /networks\/(protections\/encryption|subnets\/split-routing|definitions\/(updates|revision))\./,
    'networks update',
  ],
  [/definitions\/removal\./, 'networks rm'],
  [/local\/(network-taps|local-networks)\./, 'networks attach'],
  [/networks\/(given|bridge)-options\.|docker\/driver\/|netavark\/|publishing\/new-ports\./, 'docker'],
  [/ports\/(service-publisher|absent-name)\./, 'services publish'],
  [/rules\/cli\/override-file\./, 'policy suggest'],
  [/flows\/rule-settings\./, 'policy apply', 'docker'],
  [/listings\/cli\/listing\./, 'containers'],
  [/config\/(files\/default-file|options|reference)\./, 'run'],
  [/config\/advertise\./, 'init'],
  [/api\/client\.|doctor\/absent-daemon\./, 'status'],
  [/^agent\/clients\/compose\//, 'compose'],
  [/^agent\/clients\/deploy\/(deploy\.|files\/|planning\/|rollout\/)/, 'deploy'],
  [/status\/cli\/service-condition\./, 'wait'],
  [/^agent\/clients\/demo\//, 'demo'],
  [/^agent\/clients\/cluster-file\//, 'apply'],
  [/plugins\/installation\./, 'plugins install'],
];

export const readersOf = (file: string): string[] =>
  READERS.flatMap(([pattern, ...commands]) => (pattern.test(file) ? commands : []));

/** The flags of Docker and Podman that messages name. */
export const DOCKER_FLAGS: ReadonlySet<string> = new Set(
  [
    'aux-address',
    'cap-add',
    'device',
    'gateway',
    'internal',
    'ip',
    'ip-range',
    'ip6',
    'ipam-driver',
    'ipam-opt',
    'ipv6',
  ]
    .concat(['label', 'mac-address', 'network', 'network-alias', 'opt', 'subnet'])
    .map((name) => `--${name}`),
);

/** The demo and the completion build or read command lines, and `setting` names the flags that were given. */
export const FOREIGN_TEXTS =
  /^agent\/(clients\/demo\/(daemon-command|hosts)|platform\/(base\/setting|cli\/candidates))\./;

/** These pages describe the flags of `overlayd run`, how tests and benchmarks start it, or old releases. */
export const PAGES_OF_FLAGS = /(configuration|benchmarks|benchmarking|testing|CHANGELOG)\.md$/;

/** The variables of the tests, the installer and the CNI plugin. Matches `PLACE NAME`. */
export const OTHER_VARIABLES = /^CONTRIBUTING|\/testing\.md| OVERLAYD_(FORCE|PATIENCE|RETRY)$/;
