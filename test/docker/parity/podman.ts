/**
 * The table of scenarios as it applies to Podman, whose bridge network is not quite like Docker's. The
 * section "Differences from a bridge network" of docs/reference/podman.md lists each difference that a row
 * shows, unless docs/reference/docker.md has it.
 */
import { DIFFERENCES } from './differences.ts';
import type { Difference } from './differences.ts';
import type { Row, Scenario } from './scenario.ts';

const OWN = {
  dockerNames: {
    what: '`NAME.NETWORK` resolves, an address resolves back to that one name, and MX queries for a container are not forwarded.',
    reason: "Names follow [Docker's rules](names.md) on all hosts.",
  },
  firstNetwork: {
    what: 'A name on several networks resolves to its addresses on the first network in alphabetical order, not on all of them.',
    reason: 'The name may belong to unrelated containers.',
  },
  ttl: {
    what: 'DNS responses for containers have a TTL of 5 seconds instead of 0.',
    reason: 'All runtimes get the same responses.',
  },
  rename: {
    what: 'After `podman rename`, the new name resolves, and the old one does not.',
    reason: "overlayd follows Podman's API.",
  },
  daemonDown: {
    what: 'While overlayd is stopped, only established connections pass, for a short time, and DNS queries get no response.',
    reason: DIFFERENCES.daemonDown.reason,
  },
  hairpin: {
    what: "A container always reaches its own published port at the host's address, and broadcasts always arrive.",
    reason: 'overlayd uses no Linux bridge.',
  },
  gatewayPorts: {
    what: "A container cannot reach a port that Podman publishes through the gateway's IPv4 address. Use the host's address.",
    reason: "Podman binds the port itself, so overlayd's proxy cannot listen there.",
  },
} as const satisfies Record<string, Difference>;

type Results = Pick<Row<unknown>, 'expected' | 'differs'>;

function differs(by: Difference, bridge: unknown, overlayd: unknown): Results {
  return { expected: bridge, differs: { by, overlayd } };
}

const NO_SECOND_REPLICA = 'Podman cannot publish a port that is open as a mesh port.';
/** aardvark-dns lists the replicas in a fixed order, so a client sends all requests to one of them. */
const ONE_REPLICA = /^web[12]$/;
/** aardvark-dns lists the short ID and all names of an address. */
const [DB_NAMES, CLIENT_NAMES] = [
  '[^,]*\\bdb\\. [^,]*\\bpair\\.[^,]*',
  '[^,]*\\bclient\\. [^,]*\\bpair\\.[^,]*',
];

/**
 * By `SCENARIO/ROW`: why the row does not apply, or the results that replace both `expected` and `differs`.
 */
export const CHANGES: Readonly<Record<string, string | Results>> = {
  'one network/a name resolves with the network as its domain, and for IPv6': differs(
    OWN.dockerNames,
    ['forwarded', 'forwarded', 'db'],
    ['db', 'db', 'db'],
  ),
  'one network/a container has no MX record': differs(
    OWN.dockerNames,
    ['forwarded', 'forwarded'],
    ['empty', 'forwarded'],
  ),
  'one network/a link is an alias for its container alone, and hides another name': 'Podman has no --link.',
  'one network/addresses resolve back to names': differs(
    OWN.dockerNames,
    new RegExp(`^(${DB_NAMES},){3}${CLIENT_NAMES},forwarded$`),
    ['db.blue.', 'db.blue.', 'db.blue.', 'client.blue.', 'forwarded'],
  ),
  'one network/the addresses of a shared name resolve back to names': differs(
    DIFFERENCES.virtualIp,
    new RegExp(`^((${DB_NAMES}|${CLIENT_NAMES})(,|$)){4}$`),
    ['pair.blue.', 'pair.blue.'],
  ),
  'one network/the TTL': differs(OWN.ttl, '0', '5'),
  'one network/the network in upper case': differs(OWN.dockerNames, 'forwarded', 'db'),

  'several networks/the first network by name wins, whatever its driver': differs(
    OWN.firstNetwork,
    ['bridged remote remote@a', 'bridged remote', 'bridged remote remote@a', 'bridged remote'],
    ['remote@a', 'bridged', 'remote@a', 'bridged'],
  ),
  'several networks/an internal network comes last': differs(
    OWN.firstNetwork,
    ['remote remote@0-internal', 'remote@0-internal'],
    ['remote@0-internal', 'remote@0-internal'],
  ),
  'several networks/NAME.NETWORK chooses the network': differs(
    OWN.dockerNames,
    ['forwarded', 'forwarded', 'forwarded'],
    ['bridged', 'remote', 'forwarded'],
  ),
  "several networks/the order holds for a container's first query": differs(
    OWN.firstNetwork,
    /^(bridged|remote)$/,
    'bridged',
  ),
  'several networks/a network with gateways for both families comes first': differs(
    OWN.firstNetwork,
    'bridged remote remote@a remote@z-dual',
    'remote@a',
  ),

  'one container/rename: the old name goes, and the alias stays': differs(
    OWN.rename,
    ['shop@green', 'forwarded', 'shop@green'],
    ['forwarded', 'shop@green', 'shop@green'],
  ),
  'one container/rename: a new container gets all requests for the old name': differs(
    OWN.rename,
    'new shop shop@green',
    'new shop',
  ),
  'one container/create: a second container has the same name': differs(
    OWN.rename,
    'new shop shop@green',
    'new shop',
  ),

  'backends/health_status: healthy': differs(DIFFERENCES.virtualIp, ONE_REPLICA, 'web1 web2'),
  'backends/health_status: unhealthy': differs(DIFFERENCES.idleBackends, ONE_REPLICA, 'web1'),
  'backends/health_status: healthy again': differs(DIFFERENCES.virtualIp, ONE_REPLICA, 'web1 web2'),
  // On the bridge, the requests hang only if the paused replica is listed first.
  'backends/pause: requests hang': differs(DIFFERENCES.idleBackends, /^(true|false)$/, false),
  'backends/rename and unpause while overlayd is down': differs(OWN.rename, /^web2,forwarded,web[12]$/, [
    'forwarded',
    'web2',
    'web1 web2',
  ]),
  'backends/restarting: a container in a crash loop gets no requests': 'Podman has no such state.',
  'replicas/requests reach every replica': differs(DIFFERENCES.virtualIp, ONE_REPLICA, 'web1 web2'),

  'cluster members/the first address that a replica gets': differs(
    DIFFERENCES.ownAddressFirst,
    /^(first|second)$/,
    'second',
  ),
  'cluster members/the reverse name of a replica': differs(
    DIFFERENCES.reverseName,
    /^(ring|ring-1|ID)\.$/,
    'ID.blue.',
  ),

  // On Podman's bridge, hairpin NAT and broadcasts fail on some hosts, so both results count.
  'published port/the port answers another machine, the host, another container and the container itself':
    differs(OWN.hairpin, /^(web,){4}(web|failed)$/, ['web', 'web', 'web', 'web', 'web']),
  'replica with two networks/a replica that is also on back always starts, and its port answers':
    NO_SECOND_REPLICA,
  'replica with two networks/a replica that is also on store always starts, and its port answers':
    NO_SECOND_REPLICA,
  'published port/docker port lists the port': { expected: true },
  'given gateway/the gateway address reaches the host and its published ports': differs(
    OWN.gatewayPorts,
    /^host,(web|failed),host,(web|failed)$/,
    ['host', 'failed', 'host', 'web'],
  ),
  'reach/broadcasts, multicasts and fragments arrive': differs(OWN.hairpin, /^((db|failed),){2}db,db$/, [
    'db',
    'db',
    'db',
    'db',
  ]),
  'reach/the bridge option host_binding_ipv4': 'Podman has no such option.',
  'restarts/traffic and names while overlayd is down': differs(
    OWN.daemonDown,
    ['db', 'db'],
    ['failed', 'no response'],
  ),
  'restarts/names and a connection outlive a restart of dockerd with live-restore': 'Podman has no daemon.',
};

/** Leaves out the rows that do not apply, and those for some versions of Docker. */
export function onPodman(scenario: Scenario): Scenario {
  const rows = scenario.rows.flatMap((row) => {
    const change = CHANGES[`${scenario.name}/${row.name}`];
    if (row.docker !== undefined || typeof change === 'string') return [];
    if (change === undefined) return row;
    const { differs: _, ...rest } = row;
    return { ...rest, ...change };
  });
  return { ...scenario, rows };
}
