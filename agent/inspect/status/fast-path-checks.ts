/** Findings about peers whose fast path is blocked or limited. Only speed is lost, so they are notes. */
import type { ProbeCause } from '../../../proto/fast-path/causes.ts';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { DEVICE } from '../../datapath/fast-path/tunnel/device.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import type { Peer } from './schemas.ts';

const NAMES_SHOWN = 8;
const SLOWER = 'traffic takes the slower path through the daemon';
const LARGER = 'flows with larger packets take the slower path through the daemon';

interface Subject {
  /** The names of the peers, as text. */
  readonly hosts: string;
  /** The data path address of the first peer. */
  readonly ip: string;
  readonly port: number;
  readonly mtu: number | undefined;
}

const TEXTS: Record<ProbeCause, (subject: Subject) => Pick<Finding, 'what' | 'cure' | 'possibleCauses'>> = {
  'device-down': ({ hosts }) => ({
    what: `the fast path to ${hosts} is blocked, because the interface ${DEVICE} of this host is down or missing: ${SLOWER}`,
    cure: `Keep other programs from changing ${DEVICE}. If it does not return, see the log and restart overlayd.`,
  }),
  'not-sent': ({ hosts, port }) => ({
    what: `probes to UDP ${port} of ${hosts} do not leave this host: ${SLOWER}`,
    cure: `Allow outgoing UDP ${port} in the firewall of this host, and remove other programs' filters from ${DEVICE}.`,
  }),
  'bad-checksum': ({ hosts, port }) => ({
    what: `probes to UDP ${port} of ${hosts} fail, and this host receives damaged probes (drop reason bad-probe): ${SLOWER}`,
    cure: `A network card may corrupt checksums inside VXLAN. Run "ethtool -K ${DEVICE} tx off" on both hosts.`,
  }),
  'no-response': ({ hosts, port }) => ({
    what: `probes to UDP ${port} of ${hosts} do not return, whatever their size: ${SLOWER}`,
    cure: `Run "overlayd doctor" on the other host. Unless it names another cause, open UDP ${port} between the hosts, in both directions. If this note comes and goes, the line may only be overloaded.`,
    possibleCauses: [CAUSE.anyFirewall],
  }),
  'route-mtu': ({ hosts, ip, mtu }) => ({
    what: `the fast path to ${hosts} carries packets of at most ${mtu} bytes, because this host's kernel has that MTU for the route: ${LARGER}`,
    cure: `See "ip route get ${ip}". Remove the MTU from the route, or run "ip route flush cache" if an ICMP error has lowered it.`,
  }),
  'return-mtu': ({ hosts, mtu }) => ({
    what: `the fast path to ${hosts} carries packets of at most ${mtu} bytes, because larger probes do not return: ${LARGER}`,
    cure: `Nothing is wrong if the interface of the other host has the MTU ${mtu}. Otherwise run "overlayd doctor" there.`,
  }),
};

/**
 * Peers with the same problem share a finding. A blocked data port has its own finding, and is the more
 * urgent one.
 */
export function checkFastPaths(peers: readonly Peer[], port: number): Finding[] {
  const groups = new Map<
    string,
    { cause: ProbeCause; mtu?: number | undefined; ip: string; names: string[] }
  >();
  for (const { name, addr, dataPathAddr: ip = addr, state, blocked, fastPathProblem: problem } of peers) {
    if (problem === undefined || state !== 'alive' || blocked !== undefined) continue;
    const key = `${problem.cause} ${problem.mtu}`;
    const group = groups.get(key) ?? { ...problem, ip, names: [] };
    group.names.push(name);
    groups.set(key, group);
  }
  return Array.from(groups.values(), ({ cause, mtu, ip, names }) => {
    const hosts = listedHosts(names, NAMES_SHOWN);
    return { check: 'fast-path', severity: 'info', ...TEXTS[cause]({ hosts, ip, port, mtu }) };
  });
}
