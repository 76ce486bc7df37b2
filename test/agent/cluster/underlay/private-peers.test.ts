/** Two hosts of one private network, each with its own PrivatePeers, in virtual time. */
import { setImmediate } from 'node:timers/promises';
import tap from 'tap';
import { isStandIn } from '../../../../proto/stand-in.ts';
import { encodeMeta } from '../../../../proto/swim/meta.ts';
import { AddressMap } from '../../../../agent/cluster/gossip/address-map.ts';
import { PrivatePeers } from '../../../../agent/cluster/underlay/private-peers.ts';
import { recordingLog } from '../../recording-log.ts';

tap.setTimeout(300_000);

const { log } = recordingLog();

class Neighbour {
  readonly localIp: string;
  publicIp: string;
  other: Neighbour = this;
  /** The firewall refuses new connections from the private network. Gossip datagrams pass as replies. */
  hasFirewall = false;
  map = new AddressMap();
  #epoch = 0n;
  #nowMs = 0;
  #peers: PrivatePeers;

  constructor(localIp: string, publicIp: string) {
    this.localIp = localIp;
    this.publicIp = publicIp;
    this.#peers = this.#open();
  }

  get path(): string {
    if (this.map.toAnnounced(this.other.localIp) === this.other.localIp) return 'outside';
    if (this.map.oneWay.has(this.other.publicIp)) return 'one-way';
    return this.map.isMutual(this.other.publicIp) ? 'lan' : 'stale';
  }

  restart(map = this.map): void {
    this.map = map;
    this.#epoch++;
    this.#peers = this.#open();
  }

  update(): void {
    this.#peers.update();
  }

  passSecond(): void {
    this.#nowMs += 1_000;
    this.#peers.probe();
    const ip = this.path === 'lan' ? this.localIp : this.publicIp;
    this.other.#peers.handleArrival({ ip, kind: 'datagram' });
  }

  #open(): PrivatePeers {
    return new PrivatePeers({
      map: this.map,
      members: () => {
        const { localIp, publicIp } = this.other;
        const epoch = this.other.#epoch;
        const meta = encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 1, epoch, localIp });
        return [
          { name: 'other', addr: { ip: publicIp, port: 7946 }, meta, state: 'alive' },
          // A host of another home has the same local address.
          { name: 'far', addr: { ip: '127.250.0.1', port: 7946 }, meta, state: 'alive' },
        ];
      },
      self: () => this,
      answersAt: async (name, { ip }) => {
        const isLocal = ip === this.other.localIp;
        if (isLocal && this.other.hasFirewall) return false;
        this.other.#peers.handleArrival({ ip: isLocal ? this.localIp : this.publicIp, kind: 'connection' });
        return name === 'other';
      },
      now: () => this.#nowMs,
      log,
    });
  }
}

function pairOf(first: string, second: string): [Neighbour, Neighbour] {
  const [a, b] = [new Neighbour('192.168.1.10', first), new Neighbour('192.168.1.11', second)];
  [a.other, b.other] = [b, a];
  return [a, b];
}

/** Returns each combination of paths that the hosts have had. */
async function pass(pair: readonly Neighbour[], seconds: number): Promise<string[]> {
  const seen = new Set<string>();
  for (const host of pair) host.update();
  for (let second = 0; second < seconds; second++) {
    for (const host of pair) host.passSecond();
    await setImmediate();
    seen.add(pair.map(({ path }) => path).join());
  }
  return [...seen];
}

function expectedPath({ hasFirewall, publicIp, other }: Neighbour): string {
  if (other.hasFirewall) return 'outside';
  if (!hasFirewall) return 'lan';
  return isStandIn(publicIp) && !isStandIn(other.publicIp) ? 'one-way' : 'outside';
}

const nextIp = (ip: string): string => ip.replace(/\d+$/, (last) => `${Number(last) + 10}`);

const LAYOUTS = {
  'behind a router': ['127.200.0.1', '127.200.0.2'],
  'with forwarded ports for one': ['198.51.100.1', '127.200.0.2'],
  'in a cloud': ['198.51.100.1', '198.51.100.2'],
} as const;

const EVENTS: Readonly<Record<string, (host: Neighbour) => void>> = {
  'a restart': (host) => host.restart(),
  'a reinstallation': (host) => {
    if (isStandIn(host.publicIp)) host.publicIp = nextIp(host.publicIp);
    host.restart(new AddressMap());
  },
  'a new public address': (host) =>
    void (host.publicIp = nextIp(host.publicIp).replace('127.200.0', '198.51.100')),
  'a stale stored entry': (host) => host.restart(new AddressMap([['127.222.0.1', host.other.localIp]])),
  'a change of the firewall': (host) => void (host.hasFirewall = !host.hasFirewall),
};
const STEPS = Object.keys(EVENTS).flatMap((event) => [0, 1].map((index) => ({ event, index })));

for (const [layout, [first, second]] of Object.entries(LAYOUTS)) {
  void tap.test(`two hosts ${layout} agree on their path after any two events`, async (t) => {
    const faults: string[] = [];
    for (const steps of STEPS.flatMap((one) => STEPS.map((two) => [one, two]))) {
      const pair = pairOf(first, second);
      await pass(pair, 60);
      for (const { event, index } of steps) {
        const host = pair[index]!;
        const { hasFirewall } = host;
        EVENTS[event]!(host);
        // Only the rare probes of an unlisted host notice that a firewall is gone.
        await pass(pair, hasFirewall && !host.hasFirewall ? 320 : 45);
        // No packet comes from the local address of a host that cannot connect, so its stale entry is unused.
        const seen = (await pass(pair, 45)).join(' ');
        const used = pair.some((each) => each.hasFirewall && each.path === 'stale')
          ? seen.replaceAll('stale', 'outside')
          : seen;
        if (used !== pair.map(expectedPath).join()) faults.push(`${JSON.stringify(steps)}: ${seen}`);
      }
    }
    t.strictSame(faults, []);
  });
}
