/**
 * The intended differences from a bridge network. Each has a row in the table of scenarios, and a line in the
 * section "Differences from a bridge network" of docs/reference/docker.md.
 * `test/agent/runtimes/docker/parity-docs.test.ts` keeps the three equal.
 */
export interface Difference {
  readonly what: string;
  readonly reason: string;
}

export const DIFFERENCES = {
  virtualIp: {
    what: 'A name that several containers share resolves to the virtual IP of a [service](services.md), except for those containers.',
    reason: 'Clients that resolve a name only once are balanced too, and avoid unhealthy containers.',
  },
  idleBackends: {
    what: 'Unhealthy and paused containers get no new connections to a shared name.',
    reason: 'Their clients would fail or wait although other containers can answer.',
  },
  sameName: {
    what: 'Containers on different hosts can have the same container name, and then share it.',
    reason: 'Docker checks names on one host only, and Compose gives replicas the same names on each host.',
  },
  reverseName: {
    what: 'The address of a container whose own name is shared resolves back to [its short ID](names.md#a-name-as-an-identity).',
    reason: 'Software that names or checks its peers by reverse lookups needs a name for each container.',
  },
  ownAddressFirst: {
    what: 'A container gets its own address first for a name that it shares.',
    reason: 'A program that binds to the name takes the first address.',
  },
  mappedAddress: {
    what: "On Docker 28, a container's own address in `/etc/hosts` has the form `::ffff:10.59.208.20`.",
    reason: 'This is a defect of those Docker versions, which only plugins meet.',
  },
  shortTtl: {
    what: 'DNS responses for containers have a TTL of 5 seconds instead of 600.',
    reason: 'Clients notice soon when a container moves to another host.',
  },
  networkCase: {
    what: 'The network in `NAME.NETWORK` is compared without case.',
    reason: 'DNS ignores case, and some clients change it.',
  },
  qualifiedName: {
    what: 'An alias that ends in `.NETWORK` is [hidden on the other networks](names.md#a-name-on-several-networks).',
    reason: 'A worker could take a name from a network that it was not given.',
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
    reason: 'All hosts share that address, and your own router may take it.',
  },
  hostSource: {
    what: "A container sees its host's connections to a published port on 127.0.0.1 come from the host's address, unless the network has [`host-source=gateway`](ports.md#the-hosts-own-connections).",
    reason: 'All hosts share the gateway address, so it does not tell which host has connected.',
  },
  hostMulticast: {
    what: "The host does not receive its containers' multicasts and broadcasts.",
    reason: 'The host reaches the network through a router, and has no interface on it.',
  },
  mtu: {
    what: "The MTU of a container's interface is at least 50 bytes smaller than that of the host's.",
    reason: 'VXLAN adds headers to each packet.',
  },
  guard: {
    what: 'A container cannot send from addresses that it was not given, unless it has `NET_ADMIN`.',
    reason: 'It could take the address of a container on any host.',
  },
  bridgeOptions: {
    what: 'The options `com.docker.network.bridge.*` have no effect. `overlayd doctor` names them.',
    reason: 'They configure a Linux bridge, which overlayd does not use.',
  },
  daemonDown: {
    what: 'While overlayd is down, only established connections pass, for a short time. DNS queries [wait or go to Docker](names.md#restarts).',
    reason: "The kernel only [repeats overlayd's decisions](fast-path.md#while-the-daemon-is-down).",
  },
} as const satisfies Record<string, Difference>;
