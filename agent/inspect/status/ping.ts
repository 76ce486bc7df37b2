/** Pings another host on both of its ports: the data port and the gossip port. */
import { isStandIn } from '../../../proto/stand-in.ts';
import type { Member, SwimNode } from '../../../proto/swim/interface.ts';
import { shownAddress } from '../../../proto/swim/meta.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { routerPortFix } from '../../platform/base/routers.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { otherMembers } from '../../cluster/gossip/members.ts';
import { downHostFix } from '../../cluster/peers/down-hosts.ts';
import type { DownHosts } from '../../cluster/peers/down-hosts.ts';
import type { PeerLinks } from '../../cluster/peers/links.ts';
import { mayBlameDataPort } from '../../cluster/peers/port-blame.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import type { Peer, Ping } from './schemas.ts';

const WAIT_MS = 1_000;

export interface PingParts {
  readonly running: RunningConfig;
  readonly swim: Pick<SwimNode, 'self' | 'members' | 'lag'>;
  readonly downHosts: Pick<DownHosts, 'list'>;
  readonly gossip: Pick<Gossip, 'ping'>;
  readonly links: Pick<PeerLinks, 'echo' | 'relays'>;
  readonly reconciler: Pick<Reconciler, 'view'>;
}

/** Returns when both ports have replied, or after a second. Throws OverlaydError for an unknown host. */
export function pingHost(parts: PingParts, peers: readonly Peer[], nameOrAddress: string): Promise<Ping> {
  const { swim, gossip, links, reconciler, running } = parts;
  const { name, addr } = memberOf(parts, nameOrAddress);
  const vtep = reconciler.view.vtep(name);
  const { addr: ip, mapping, routerPath } = peers.find((peer) => peer.name === name)!;
  const dataAddr = vtep === undefined || isStandIn(vtep.ip) ? mapping : formatHostPort(vtep.ip, vtep.port);
  const relay = links.relays.relayOf(name);
  let gossipMs: number | undefined;
  let dataMs: number | undefined;
  let isAnswered = false;
  return new Promise((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      const silent = isAnswered ? 'shut-here' : 'silent';
      const isLost = isAsked && dataMs === undefined;
      const late = isLost && !mayBlameDataPort(swim.lag, links.echo, name);
      resolve({
        name,
        gossip: { addr: formatHostPort(ip, addr.port), ...rounded(gossipMs) },
        data: {
          ...(dataAddr !== undefined && { addr: dataAddr }),
          ...rounded(dataMs),
          state: dataMs === undefined ? (isAsked ? silent : 'unknown') : 'open',
        },
        ...(relay !== undefined && { relay }),
        ...(routerPath !== undefined && { routerPath }),
        ...(routerPath === 'router' &&
          isLost &&
          !late && { fix: routerPortFix(name, vtep!, running.now.dataPort) }),
        ...(late && { late }),
      });
    };
    const timer = setTimeout(end, WAIT_MS);
    const endIfDone = (): void => {
      if (gossipMs !== undefined && (dataMs !== undefined || !isAsked)) end();
    };
    const isAsked = links.echo.ping(name, (rttMs, aside) => {
      if (aside) isAnswered = true;
      else dataMs = rttMs;
      endIfDone();
    });
    gossip.ping(name, WAIT_MS, (rttMs) => {
      gossipMs = rttMs;
      endIfDone();
    });
  });
}

function memberOf({ swim, reconciler, downHosts }: PingParts, text: string): Member {
  const others = otherMembers(swim);
  const found =
    others.find(({ name }) => name === text) ??
    others.find((member) => [shownAddress(member), reconciler.view.vtep(member.name)?.ip].includes(text));
  if (found !== undefined) return found;
  const down = downHosts.list().find(({ name, addr }) => name === text || addr === text);
  if (down !== undefined) {
    throw new OverlaydError('OVL_HOST_DOWN', `${down.name} has been down since ${down.since}`, {
      hint: downHostFix(down.name),
    });
  }
  if (text === swim.self.name) {
    throw new OverlaydError('OVL_HOST_IS_SELF', `${text} is this host`, {
      hint: 'Specify another host: "overlayd peers" lists them.',
      exitCode: 2,
    });
  }
  throw new OverlaydError('OVL_HOST_NOT_FOUND', `there is no host ${JSON.stringify(text)}`, {
    hint: 'List the known hosts with "overlayd peers". For a container, ping it from another container.',
    exitCode: 5,
  });
}

function rounded(rttMs: number | undefined): { rttMs?: number } {
  return rttMs === undefined ? {} : { rttMs: Math.round(rttMs * 1_000) / 1_000 };
}
