/**
 * Stops systemd-networkd from configuring TAPs. With a .network file for every Ethernet interface and
 * DHCP=yes, it would take an address and a default route from a DHCP server in a container.
 *
 * packaging/install.sh installs a file that prevents this. If that file is missing, or a TAP has another
 * name, the daemon writes one to /run, which disappears with the next boot like the TAPs. The daemon does so
 * only if networkd has configured a TAP by a file that does not name it. networkd's state is in
 * /run/systemd/netif/links, one file per interface index, as shown by `networkctl`.
 */
import { execFile } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';
import { promisify } from 'node:util';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { interfaceIndex } from '../../../platform/io/ifreq.ts';
import { LastFailure } from '../../../platform/base/last-failure.ts';
import type { Log } from '../../../platform/base/log.ts';
import { polled, watchBatched } from '../../../platform/base/signal.ts';

export interface NetworkdOptions {
  /** Names of the TAPs of whole networks. */
  readonly taps: () => readonly string[];
  readonly log: Log;
}

const LINKS = '/run/systemd/netif/links';
const FILE = '/run/systemd/network/05-overlayd.network';
/**
 * Matches the TAPs that `networks attach` names, the TAPs and veth pairs of containers, the host link and the
 * interfaces of the fast path.
 */
const NAMES = 'ov[0-9]* ov[lhc]???????????? overlayd0 overlayd-vx* overlayd-in*';
const CHECK_INTERVAL_SECONDS = 2;
const RELOAD_LIMIT_MS = 10_000;
const run = promisify(execFile);

export class Networkd {
  readonly #options: NetworkdOptions;
  readonly #stopWatching: () => void;
  #isBusy = false;
  /**
   * The text that networkd has loaded from overlayd's file. The doctor reports the TAPs that networkd
   * configures despite that file.
   */
  #loaded: string | undefined;
  /** Whether networkd must still load the file. A reload fails while networkd or D-Bus starts. */
  #isPending = false;
  readonly #failure: LastFailure;

  constructor(options: NetworkdOptions) {
    this.#options = options;
    this.#failure = new LastFailure(options.log, 'cannot make systemd-networkd leave a TAP alone; retrying');
    // networkd replaces an interface's file whenever it does something to the interface.
    const links = polled(
      () => `${statSync(LINKS, { throwIfNoEntry: false })?.mtimeMs} ${options.taps().join()}`,
      CHECK_INTERVAL_SECONDS,
    );
    this.#stopWatching = watchBatched([links], () => void this.#excludeTaps(), {
      seconds: CHECK_INTERVAL_SECONDS,
      isPending: () => this.#isPending,
    });
  }

  /** Set `removeFile` if the TAPs are removed too, because other interfaces may then reuse their names. */
  async close(removeFile: boolean): Promise<void> {
    this.#stopWatching();
    if (!removeFile || !isOurNetworkd() || !existsSync(FILE)) return;
    rmSync(FILE, { force: true });
    await reload().catch(() => undefined);
  }

  findings(): Finding[] {
    return this.#managedTaps().map(({ tap, file }) => ({
      check: 'networkd',
      severity: 'warn',
      what: `systemd-networkd manages ${tap} through ${file}: a DHCP server in a container can give this host a default route`,
      cure: `Add the line "Name=!${tap}" to the [Match] section of ${file}, then run "networkctl reload".`,
    }));
  }

  async #excludeTaps(): Promise<void> {
    if (this.#isBusy) return;
    const text = fileFor(this.#options.taps());
    const managed = text === this.#loaded ? [] : this.#managedTaps();
    this.#isPending = managed.length > 0;
    if (!this.#isPending) return;
    this.#isBusy = true;
    try {
      write(text);
      await reload();
      this.#loaded = text;
      this.#failure.clear();
      this.#options.log.info(
        { tap: managed.map(({ tap }) => tap).join(', '), path: FILE },
        'systemd-networkd configured a TAP; wrote a .network file that marks it as unmanaged',
      );
    } catch (err) {
      this.#failure.record(err as Error);
    }
    this.#isBusy = false;
  }

  #managedTaps(): { tap: string; file: string }[] {
    if (!isOurNetworkd()) return [];
    return this.#options.taps().flatMap((tap) => {
      const file = fileManaging(tap);
      return file === undefined ? [] : [{ tap, file }];
    });
  }
}

/**
 * The .network file that makes networkd configure the interface. Undefined if there is none, or if it names
 * the interface.
 */
function fileManaging(tap: string): string | undefined {
  const index = interfaceIndex(tap);
  const state = textOf(`${LINKS}/${index}`);
  const file = /^NETWORK_FILE=(.+)$/m.exec(state)?.[1];
  if (file === undefined || /^ADMIN_STATE=unmanaged$/m.test(state)) return undefined;
  const names = [...textOf(file).matchAll(/^\s*Name\s*=(.*)$/gm)].flatMap(([, list = '']) =>
    list.split(/\s+/),
  );
  return names.includes(tap) ? undefined : file;
}

/** Whether networkd manages this network namespace. A process in another namespace may share its /run. */
function isOurNetworkd(): boolean {
  if (!existsSync(LINKS)) return false;
  try {
    return readlinkSync('/proc/1/ns/net') === readlinkSync('/proc/self/ns/net');
  } catch {
    // The link is unreadable without CAP_SYS_PTRACE. A service that systemd started is in systemd's network
    // namespace.
    return process.env['SYSTEMD_EXEC_PID'] === `${process.pid}`;
  }
}

/** networkd reads the file as another user, so its mode must not depend on this process's umask. */
function write(text: string): void {
  const directory = dirname(FILE);
  if (mkdirSync(directory, { recursive: true }) !== undefined) chmodSync(directory, 0o755);
  writeFileSync(FILE, text);
  chmodSync(FILE, 0o644);
}

const fileFor = (taps: readonly string[]): string =>
  `# Written by overlayd: systemd-networkd leaves its interfaces alone.\n[Match]\nName=${taps.join(' ')} ${NAMES}\nDriver=tun veth vxlan\n\n[Link]\nUnmanaged=yes\n`;

const reload = (): Promise<unknown> => run('networkctl', ['reload'], { timeout: RELOAD_LIMIT_MS });

function textOf(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}
