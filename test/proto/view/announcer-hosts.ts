/** Hosts with announcers, in virtual time. */
import { TABLE } from '../../../proto/state/interface.ts';
import { decodeEndpoint } from '../../../proto/state/values/endpoint.ts';
import { macKeyHex } from '../../../proto/state/values/mac.ts';
import type { CheckEvent } from '../../../proto/view/address-checks.ts';
import { EndpointAnnouncer } from '../../../proto/view/endpoints.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { IpOwner } from '../../../proto/view/ip-owner.ts';
import { testSeed } from '../../seed.ts';
import { Cluster } from '../state/cluster.ts';

export const VNI = 4096;
export const MAC = 0x02_00_00_00_00_01;
export const WALL_MS = 1_700_000_000_000;
const NETWORK = { network: 0, vni: VNI, suppress: true, encrypted: false };

/** Changes are passed on as in the agent. */
export class Hosts {
  readonly cluster = new Cluster(testSeed(3));
  readonly announcers = new Map<string, EndpointAnnouncer>();
  readonly cuts: string[] = [];
  readonly views = new Map<string, ForwardingView>();
  onCheck: ((host: string, event: CheckEvent) => void) | undefined;

  constructor(...names: string[]) {
    for (const name of names) {
      const state = this.cluster.start(name, [VNI]);
      const view = new ForwardingView({ self: name, maxPayload: 1_450 }, state);
      view.setNetworks(0, [NETWORK]);
      const wall = (): number => WALL_MS + this.cluster.now + (this.cluster.wallOffsets.get(name) ?? 0);
      this.views.set(name, view);
      this.announcers.set(
        name,
        new EndpointAnnouncer(
          { self: name, wall, view, onCut: (kind, cut) => void this.cuts.push(`${kind} ${cut.name}`) },
          state,
        ),
      );
    }
    this.cluster.meet();
    this.run(2_000);
  }

  run(ms: number): void {
    for (let left = ms; left > 0; left -= 10) {
      this.cluster.run(10);
      for (const [name, announcer] of this.announcers) {
        const state = this.cluster.state(name);
        for (let c = state.pollChange(); c !== undefined; c = state.pollChange()) {
          this.views.get(name)!.handleChange(this.cluster.now, c);
          announcer.handleChange(this.cluster.now, c);
        }
        if (announcer.nextDeadline() > this.cluster.now) continue;
        for (const event of announcer.handleDeadline(this.cluster.now)) this.onCheck?.(name, event);
      }
    }
  }

  learn(name: string, mac = MAC): void {
    this.announcers.get(name)!.handleMacLearned(this.cluster.now, VNI, mac);
  }

  ip(name: string, ip: string, mac = MAC): void {
    this.announcers.get(name)!.handleIpLearned(this.cluster.now, VNI, mac, ip);
  }

  owner(at: string, ip: string): IpOwner | undefined {
    return this.views.get(at)!.ipOwner(VNI, ip);
  }

  /** Claims as `at` sees them: "owner/mobility ip ip". */
  seen(at: string, mac = MAC): string[] {
    return this.cluster
      .state(at)
      .claims(VNI, TABLE.endpoint, macKeyHex(mac))
      .map(({ owner, value }) => {
        const { mobility, ips } = decodeEndpoint(value);
        return [`${owner}/${mobility}`, ...ips].join(' ');
      });
  }
}
