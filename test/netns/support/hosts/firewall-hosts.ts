/** Hosts with a real ufw or firewalld, and the README's first network between two of them. */
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import type { DaemonOptions } from '../../../../agent/clients/demo/daemon-command.ts';
import type { Daemon } from '../../../../agent/clients/demo/hosts.ts';
import { until } from '../../../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';
import { formatHostPort } from '../../../../agent/platform/config/address.ts';
import { Engine } from '../../../docker/engine.ts';
import { Fix, isClean, runDrill } from '../../../drills/drill.ts';
import { Terminal } from '../../../drills/terminal.ts';
import { testbedFor } from '../cluster.ts';
import { tokenIn } from '../cluster/tokens.ts';

export type Firewall = 'ufw' | 'firewalld';

export const FIREWALL_PROGRAMS = ['ufw', 'firewalld', 'dbus-daemon', 'nft', 'ping', 'socat'];
export const RELOAD = { ufw: 'ufw reload', firewalld: 'firewall-cmd --reload' } as const;
/** A port that no firewall opens. */
export const OTHER_PORT = 8099;

const pathOf = (file: string): string => fileURLToPath(new URL(file, PROGRAM_ROOT));

/** A host with its own /run, and its own copy of the configuration of both firewalls. */
export class FirewallHost extends Terminal {
  readonly #namespaces: Engine;
  readonly #daemons: Daemon[];

  private constructor(namespaces: Engine, daemons: Daemon[]) {
    super(namespaces.host, { inside: (argv) => namespaces.host.inside(namespaces.inside(argv)) });
    this.#namespaces = namespaces;
    this.#daemons = daemons;
  }

  static async add({ testbed, daemons }: ReturnType<typeof testbedFor>): Promise<FirewallHost> {
    const at = new FirewallHost(await Engine.hold(testbed.addHost()), daemons);
    await at.type(`for path in /var/log /etc/sysctl.d; do mount -t tmpfs tmpfs $path; done
      sysctl -qw net.ipv4.ip_forward=1
      for name in ufw firewalld; do cp -a /etc/$name /run/$name-etc; mount --bind /run/$name-etc /etc/$name; done
      rm -f /etc/ufw/applications.d/overlayd`);
    return at;
  }

  /** Gives the host the package's ufw profile and firewalld service. */
  async addDefinitions(): Promise<void> {
    await this.type(`cp '${pathOf('packaging/firewall/ufw')}' /etc/ufw/applications.d/overlayd
      cp '${pathOf('packaging/firewall/firewalld.xml')}' /etc/firewalld/services/overlayd.xml`);
  }

  /** Starts the firewall with its defaults. */
  async enable(firewall: Firewall): Promise<void> {
    await (firewall === 'ufw' ? this.type('ufw --force enable') : this.#startFirewalld('firewalld'));
  }

  /** `directory` has firewalld 2, as test/runner/firewalld2.sh unpacks it. */
  async enableStrictFirewalld(directory: string): Promise<void> {
    await this.type(`cp '${directory}/etc/firewalld/firewalld.conf' /etc/firewalld/
      sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=yes/' /etc/firewalld/firewalld.conf
      for path in lib/firewalld lib/python3/dist-packages/firewall bin/firewall-cmd; do
        mount --bind "${directory}/usr/$path" /usr/$path
      done`);
    await this.#startFirewalld(`${directory}/firewalld`);
  }

  /** By default, the daemon is in no cluster. */
  async startDaemon(options: DaemonOptions = {}): Promise<Daemon> {
    const wrapper = [...this.#namespaces.wrapper, ...(options.wrapper ?? [])];
    const daemon = this.host.startDaemon({ join: [], ...options, wrapper });
    this.#daemons.push(daemon);
    await daemon.ready();
    return daemon;
  }

  /** Attaches a new namespace to the network, and returns its first address. */
  async attach(name: string, network: string, flags = ''): Promise<string> {
    await this.type(
      `ip netns add ${name}; ip -n ${name} link set lo up; overlayd attach ${network} --netns /run/netns/${name} ${flags}`,
    );
    return /inet ([\d.]+)/.exec(await this.type(`ip -n ${name} -4 address show scope global`))![1]!;
  }

  /** Runs a command in a namespace of `attach`, or else on the host. */
  override succeeds(line: string, container?: string): Promise<boolean> {
    const enter = container === undefined ? '' : `nsenter --net=/run/netns/${container} `;
    return super.succeeds(enter + line);
  }

  connects(ip: string, port: number, container?: string): Promise<boolean> {
    return this.succeeds(`socat -u /dev/null 'TCP:${formatHostPort(ip, port)},connect-timeout=2'`, container);
  }

  /** Accepts TCP connections until the test ends. */
  async listen(port = OTHER_PORT, container?: string): Promise<void> {
    const enter = container === undefined ? [] : ['nsenter', `--net=/run/netns/${container}`];
    this.host.spawn(this.#namespaces.inside([...enter, 'socat', `TCP6-LISTEN:${port},fork`, 'EXEC:true']));
    await until('the server listens', 30_000, () => this.connects('127.0.0.1', port, container));
  }

  /** Types the doctor's fix if firewalld does not forward the traffic of containers. */
  async allowOutbound(): Promise<void> {
    const finding = (await this.doctor()).find(({ what }) => what.includes('outbound access: firewalld'));
    await new Fix(finding?.cure ?? '', this).typeAll();
  }

  async #startFirewalld(program: string): Promise<void> {
    await this.type('mkdir -p /run/dbus; dbus-daemon --system --fork --nopidfile >/dev/null 2>&1');
    this.host.spawn(this.#namespaces.inside([program, '--nofork', '--nopid']));
    await until('firewalld has its rules', 90_000, () =>
      this.succeeds('nft list chain inet firewalld filter_IN_public'),
    );
    await until('firewalld runs', 60_000, () => this.succeeds('firewall-cmd --state'));
  }
}

export interface FirstNetwork {
  readonly a: FirewallHost;
  readonly b: FirewallHost;
  /** What `overlayd init` has printed on the first host. */
  readonly printed: string;
  /** The command for the second host. */
  readonly join: string;
  /** Pings a container on the first host from one on the second, once that is a member. */
  readonly pings: () => Promise<boolean>;
}

/** Runs `overlayd init` on the first of two hosts, after `prepare` has set up their firewalls. */
export async function firstNetwork(
  t: Test,
  prepare: (a: FirewallHost, b: FirewallHost) => Promise<unknown>,
  options: DaemonOptions = {},
): Promise<FirstNetwork> {
  const bed = testbedFor(t);
  const [a, b] = [await FirewallHost.add(bed), await FirewallHost.add(bed)];
  await prepare(a, b);
  const [, second] = await Promise.all([a.startDaemon(options), b.startDaemon(options)]);
  const printed = await a.type('overlayd init');
  let one: string | undefined;
  const pings = async (): Promise<boolean> => {
    if ((await second.status()).peers.alive === 0) return false;
    if (one === undefined) {
      await a.type('overlayd networks create blue --encrypted');
      one = await a.attach('one', 'blue');
      await until('the second host has the network', 30_000, async () =>
        (await second.client('networks', 'ls')).stdout.includes('blue'),
      );
      await b.attach('two', 'blue');
    }
    return b.succeeds(`ping -n -c1 -W1 ${one}`, 'two');
  };
  return { a, b, printed, join: `overlayd join ${tokenIn(printed)}`, pings };
}

/** The firewall of the first host keeps the second out, until the user types what `init` printed. */
export async function drillFirstHost(
  t: Test,
  network: FirstNetwork,
  what: RegExp,
  ip = network.a.host.ipv4,
): Promise<void> {
  const { a, b, printed, join, pings } = network;
  await a.listen();
  await runDrill(t, {
    check: 'firewall',
    what,
    at: a,
    works: async () => (await b.connects(ip, gossipPortIn(printed))) && pings(),
    async follow(fix) {
      t.ok(printed.includes(fix.text), 'init has printed the same fix', { printed });
      await fix.typeAll();
      await b.type(join);
      await until('the containers reach each other', 60_000, pings);
      await a.allowOutbound();
    },
    isStillClosed: async () => !(await b.connects(ip, OTHER_PORT)),
  });
}

const gossipPortIn = (printed: string): number => Number(/leads to \S+:(\d+)/.exec(printed)![1]);

/** The ports stay open after the firewall has read its configuration again. */
export async function survivesReload(
  t: Test,
  firewall: Firewall,
  at: FirewallHost,
  from: FirewallHost,
): Promise<void> {
  await at.type(RELOAD[firewall]);
  t.ok(await from.connects(at.host.ipv4, 7946), 'the gossip port is open after a reload');
  await isClean(at);
}
