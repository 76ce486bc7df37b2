/** The command line of `overlayd run` in a host of the test bed. */
import { fileURLToPath } from 'node:url';
import { join } from 'node:path';
import { PROGRAM_ROOT } from '../platform/base/program-root.ts';

interface Underlay {
  readonly ipv4: string;
  readonly ipv6: string;
}

interface DaemonHost extends Underlay {
  readonly name: string;
  readonly scratch: string;
  readonly testbed: { readonly hosts: readonly Underlay[] };
}

export interface DaemonOptions {
  /** Hosts to join; default: the first host of the test bed, unless this is it. */
  readonly join?: readonly Underlay[];
  /** Further arguments of `overlayd run`. */
  readonly args?: readonly string[];
  /** Underlay address family; default ipv4. */
  readonly underlay?: 'ipv4' | 'ipv6';
  /** The daemon finds its address by itself. */
  readonly advertise?: 'by itself';
  /** Where the metrics are is said elsewhere, not by a flag. */
  readonly metrics?: 'of the file';
  /** false: do not pass `--open`, without which a daemon that has no keyring runs alone. */
  readonly open?: false;
  /** The main.js of another build, such as a release. It does not get `--open`, which it may not know. */
  readonly program?: string | undefined;
  /** Words before the node command, such as setpriv to take a capability away. */
  readonly wrapper?: readonly string[];
}

export const MAIN = fileURLToPath(new URL('build/agent/main.js', PROGRAM_ROOT));

/** The argv of a daemon in `host`. */
export function daemonCommand(host: DaemonHost, socket: string, options: DaemonOptions): string[] {
  const address = (other: Underlay): string => (options.underlay === 'ipv6' ? other.ipv6 : other.ipv4);
  const first = host.testbed.hosts[0];
  const seeds = options.join ?? (first === undefined || first === host ? [] : [first]);
  return [
    ...(options.wrapper ?? []),
    process.execPath,
    options.program ?? MAIN,
    'run',
    '--node-name',
    host.name,
    ...(options.advertise === undefined ? ['--advertise-addr', address(host)] : []),
    '--socket',
    socket,
    '--state-dir',
    join(host.scratch, 'state'),
    ...(options.metrics === undefined ? ['--metrics-addr', '127.0.0.1:9472'] : []),
    // Several daemons share this machine's files, and its Docker is none of theirs.
    '--docker-socket',
    'none',
    '--docker-plugin',
    'none',
    ...(options.open === false || options.program !== undefined ? [] : ['--open']),
    ...seeds.flatMap((seed) => ['--join', address(seed)]),
    ...(options.args ?? []),
  ];
}
