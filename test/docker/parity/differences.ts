/**
 * The intended differences from a bridge network. Each has a row in the table of scenarios, and a line in the
 * section "Differences from a bridge network" of docs/reference/docker.md.
 * `test/agent/runtimes/docker/parity-docs.test.ts` keeps the three equal.
 */
export interface Difference {
  readonly what: string;
  /** Why the difference is intended. The manual omits it. */
  readonly reason: string;
}

export const DIFFERENCES = {
  virtualIp: {
    what: 'A name that several containers share resolves to the virtual IP of a [service](services.md), unless one of these containers looks it up.',
    reason: 'Clients that resolve a name only once are balanced too, and avoid unhealthy containers.',
  },
  idleBackends: {
    what: 'Unhealthy and paused containers get no new connections to a shared name.',
    reason: 'Their clients would fail or wait although other containers can answer.',
  },
  reverseName: {
    what: 'If several containers have the same container name, a reverse lookup of the address of one returns [its short ID](names.md#a-name-as-an-identity).',
    reason: 'Software that names or checks its peers by reverse lookups needs a name for each container.',
  },
  ownAddressFirst: {
    what: 'A container that looks up a name that it shares with others gets its own address first.',
    reason: 'A program that binds to the name takes the first address.',
  },
  mappedAddress: {
    what: "On Docker 28, a container's own address in `/etc/hosts` has the form `::ffff:10.59.208.20`.",
    reason: 'This defect of Docker affects only the networks of plugins.',
  },
  shortTtl: {
    what: 'DNS responses for containers have a TTL of 5 seconds instead of 600.',
    reason: 'Clients notice soon when a container moves to another host.',
  },
  networkCase: {
    what: 'The network in `NAME.NETWORK` is not case-sensitive.',
    reason: 'DNS ignores case, and some clients change it.',
  },
  qualifiedName: {
    what: 'An alias such as `db.blue` on another network [does not resolve for clients of the network `blue`](names.md#a-name-on-several-networks).',
    reason:
      'Otherwise, a worker could use such an alias to pose as a container of a network that it may not use.',
  },
  oneSetOfRules: {
    what: 'On Docker 20.10, an AAAA query stops at the first network that has the name, as on Docker 28.',
    reason: 'A later network would give the address of a different container.',
  },
  ipRange: {
    what: '`--ip-range` is refused.',
    reason: 'overlayd divides the subnet [among the hosts](hosts.md#addresses).',
  },
  reportedPorts: {
    what: '`docker ps`, `docker port`, `docker compose port` and `NetworkSettings.Ports` show no ports.',
    reason: 'Docker does not accept this information from a plugin.',
  },
  gatewayAddress: {
    what: "A program on the host cannot bind to a network's [gateway address](routing.md#reaching-the-host).",
    reason: 'All hosts share that address.',
  },
  hostMulticast: {
    what: "The host does not receive its containers' multicasts and broadcasts.",
    reason:
      'The host has no interface on the network, and reaches it through overlayd, which acts as a router.',
  },
  mtu: {
    what: "The MTU of a container's interface is at least 50 bytes smaller than that of the host's.",
    reason: 'VXLAN adds headers to each packet.',
  },
  guard: {
    what: 'A container cannot send from addresses that it was not given, unless it has `NET_ADMIN`.',
    reason: 'Otherwise, it could pose as a container on any host.',
  },
  bridgeOptions: {
    what: 'Options such as `com.docker.network.bridge.enable_icc=false` are refused, unless the network has their effect.',
    reason: 'They configure a Linux bridge, which overlayd does not use.',
  },
  daemonDown: {
    what: 'While overlayd is down, only established connections pass, for a short time. DNS queries [wait or go to Docker](names.md#restarts).',
    reason:
      'Without the daemon, the kernel forwards [only the connections that it already knows](fast-path.md#while-the-daemon-is-down).',
  },
} as const satisfies Record<string, Difference>;
