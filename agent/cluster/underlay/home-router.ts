/**
 * Follows and checks the uplinks of a host behind a port-translating router (proto/uplink). public-address.ts
 * decides whether this host is one.
 */
import type { UplinkStatus } from '../../../proto/enrolment/interface.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { SourcePortSearch } from '../../../proto/tunnel/source-port.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { CUT_OFF, hostDown } from '../../platform/base/causes.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { listed } from '../../platform/base/limits.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { routerPortFix } from '../../platform/base/routers.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { formatHostPort, isPrivateIp } from '../../platform/config/address.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { waitUntil } from '../enrolment/wait.ts';
import { otherMembers } from '../gossip/members.ts';
import { announce } from './open-host-address.ts';
import type { HostAddressParts } from './open-host-address.ts';
import { NAMED_MAX, olderMembers, tooManyReachable, upgradeFix } from './router-obstacles.ts';
import type { Problem } from './public-address.ts';

/** The time that `join` gives the first uplink and the first encrypted session. */
const CONNECT_MS = 15_000;

export class HomeRouter implements Feature {
  readonly #parts: HostAddressParts;
  readonly #search = new SourcePortSearch();
  readonly #unwatch: Unwatch;

  constructor(parts: HostAddressParts) {
    const { cluster, gossip, links, log } = parts;
    this.#parts = parts;
    this.#unwatch = unwatchAll(
      cluster.uplinkOpened.watch(({ host, sourceIp }) => {
        log.info({ peer: host, addr: sourceIp }, 'connected to this peer through the router');
        // A member in the same private network does not see the router.
        if (sourceIp !== parts.running.now.advertiseAddr) gossip.setRouterIp(sourceIp);
        links.renewSession(host);
      }),
      gossip.changed.identities.watch(() => this.#followStandIn()),
      everySeconds(1, () => this.#chooseSourcePort()),
    );
    this.#followStandIn();
  }

  /** Waits until this host works with a reachable member. Returns the problem if it does not. */
  async verify(): Promise<Problem | undefined> {
    const { cluster, links, gossip, running } = this.#parts;
    if (!isStandIn(gossip.swim.self.addr.ip)) return undefined;
    const open = (): UplinkStatus[] => cluster.node.uplinks().filter(({ isOpen }) => isOpen);
    const works = (): boolean =>
      links
        .sessions()
        .some(({ peer, state }) => state === 'established' && open().some(({ host }) => host === peer));
    await waitUntil(CONNECT_MS, works);
    if (works()) return undefined;
    const [uplink] = open();
    if (uplink === undefined) return notConnected(cluster.node.uplinks()[0]);
    const { host, addr } = uplink;
    const { dataPort } = running.now;
    return {
      severity: 'error',
      what: `this host is behind a router, and gets no answer from UDP ${dataPort} of ${host} (${addr.ip})`,
      cure: routerPortFix(host, { ...addr, port: dataPort }, dataPort),
    };
  }

  findings(): Finding[] {
    const { cluster, gossip } = this.#parts;
    const members = otherMembers(gossip.swim);
    // A member that is down has a finding of its own. Streams reach one that is up even without an uplink.
    const failed = cluster.node
      .uplinks()
      .filter(({ host, isOpen, error }) => !isOpen && error !== undefined && isUp(gossip.swim.member(host)));
    const crowded = isStandIn(gossip.swim.self.addr.ip) ? tooManyReachable(members) : undefined;
    return [
      ...failed.map((uplink) => ({
        ...notConnected(uplink),
        possibleCauses: [...CUT_OFF, hostDown(uplink.host)],
      })),
      ...(crowded === undefined
        ? []
        : [
            {
              severity: 'error',
              what: 'this host is behind a router, and is not connected to all members',
              cure: crowded,
            } as const,
          ]),
      ...this.#olderHosts(),
    ].map((problem) => ({ check: 'address', ...problem }));
  }

  close(): void {
    this.#unwatch();
  }

  #chooseSourcePort(): void {
    const { cluster, gossip, links, dataplane, running, log } = this.#parts;
    const hasUplink = (name: string): boolean =>
      cluster.node.uplinks().some(({ host, isOpen }) => isOpen && host === name);
    const choice = isStandIn(gossip.swim.self.addr.ip)
      ? this.#search.tick(links.keptMappings(), hasUplink)
      : this.#search.reset();
    if (choice === undefined) return;
    try {
      const addr = formatHostPort(running.now.dataPathAddr, dataplane.setRouterPort(choice));
      log[this.#search.isProlonged ? 'debug' : 'info'](
        { addr },
        'sending through the router from another port',
      );
      links.announceMappings();
    } catch (error) {
      log.warn({ error: reasonOf(error) }, 'cannot open another port for datagrams through the router');
    }
  }

  /** An older host may join after a host behind a router. */
  #olderHosts(): Problem[] {
    const { cluster, gossip } = this.#parts;
    const older = olderMembers(gossip.swim.members());
    const behind = older.length === 0 ? [] : cluster.node.hostsBehindRouters();
    if (behind.length === 0) return [];
    const names = listed(older.map(({ name }) => name).sort(), NAMED_MAX);
    return [
      {
        severity: 'error',
        what: `${names} cannot connect with the hosts behind a router (${listed(behind, NAMED_MAX)}), and may report them as down`,
        cure: upgradeFix(older),
      },
    ];
  }

  /** The stand-in changes if that of an earlier member was the same, and that member is removed. */
  #followStandIn(): void {
    const { running, cluster } = this.#parts;
    const { publicAddr } = running.now;
    if (publicAddr === undefined || !isStandIn(publicAddr.ip)) return;
    const ip = cluster.node.standIn;
    if (ip !== undefined && ip !== publicAddr.ip)
      announce(this.#parts, { publicAddr: { ...publicAddr, ip } });
  }
}

function notConnected(uplink: UplinkStatus | undefined): Problem {
  if (uplink === undefined)
    return {
      severity: 'error',
      what: 'this host is behind a router, and knows no member that it can reach',
      cure: 'Start a member with a public address.',
    };
  const { host, addr, error = 'no answer in time' } = uplink;
  return {
    severity: 'error',
    what: `this host is behind a router, and has no connection to ${host} at ${formatHostPort(addr.ip, addr.port)}: ${error}`,
    cure: isPrivateIp(addr.ip)
      ? `${host} announces a private address. If it has a public one, run "overlayd init --advertise-addr ADDRESS" there.`
      : `Open TCP ${addr.port} for all sources in the firewall and security group of ${host}.`,
  };
}
