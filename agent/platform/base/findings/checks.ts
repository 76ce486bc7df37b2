/**
 * All checks of `overlayd doctor`: what a finding of each check means, and its fix. `npm run docs` generates
 * docs/reference/findings.md from this table. The findings themselves name hosts, ports and files.
 */
export const CHECKS = {
  address: [
    'The address of this host is missing or cannot be reached, the route to a peer has left its interface, or another host announces the same address.',
    'Restore [the interface or the VPN](underlay.md#when-a-vpn-or-an-interface-goes-down), [open the ports](../guides/clouds.md#when-a-host-cannot-be-reached), or correct `advertise-addr` or `data-path-addr`, as the finding says.',
  ],
  addresses: [
    'New containers get no address in a network, because this host needs a host that is down. Or containers use addresses that another host has taken over. Or a network is running out of addresses, or a member pauses their clean-up.',
    'Bring that host back or reclaim its ranges, or restart those containers; see [addresses](../reference/failures.md#when-another-host-is-down).',
  ],
  'ambiguous-name': [
    'A name means different containers on two networks of a container, or an alias is hidden because it contains the name of another network.',
    'Use `NAME.NETWORK`, or rename a container; see [a name on several networks](../reference/names.md#a-name-on-several-networks).',
  ],
  clock: [
    'The clocks of this host and another host differ by a second or more.',
    'Run a time service, such as chrony, on both hosts.',
  ],
  clone: [
    'Two hosts share an identity, because a state directory was copied. As a note: this host detected such a copy and took a new identity.',
    'See [cloned machines](../reference/installation.md#cloned-machines).',
  ],
  config: [
    'The configuration is invalid, or has a questionable value.',
    'Correct the key that the finding names.',
  ],
  daemon: [
    'The daemon does not respond, or is not ready.',
    'On a new host, run `overlayd init` or `overlayd join TOKEN`. Otherwise start overlayd, or join the cluster again.',
  ],
  'data-port': [
    'Datagrams between the data ports of this host and another host get no answer.',
    'Open UDP 4789 (`data-port`) in firewalls and security groups, in both directions. Across a router, the port may be open, and the finding says how to find the cause.',
  ],
  'descriptor-store': [
    'systemd has not stored all file descriptors of the daemon, so containers can lose their carrier and DNS queries while overlayd restarts.',
    'Raise `FileDescriptorStoreMax` in the unit, or allow the access that SELinux has denied to systemd. Then restart overlayd.',
  ],
  discovery: [
    'The Docker API of a network omits containers, or its socket cannot be opened.',
    'Follow the finding; see [omitted containers](../reference/discovery.md#omitted-containers).',
  ],
  docker: [
    'Docker is installed but not running, or does not respond. As a note: Docker has never run here, or the doctor could not examine it.',
    'Start Docker, or run the doctor as root. If overlayd is not to use Docker, set `docker-socket: none`.',
  ],
  'docker-networks': [
    'overlayd could not create or remove a network in Docker, or Docker has an unrelated network with the same name.',
    'Run the command that the finding prints; see [networks](../reference/networks.md#networks-in-docker).',
  ],
  'docker-option': [
    'An option of a Docker network or of a container has no effect, or a network keeps an option that Docker no longer requests.',
    'Follow the finding; see [labels and options without effect](../reference/policy.md#labels-and-options-without-effect), and [differences from a bridge network](../reference/docker.md#differences-from-a-bridge-network).',
  ],
  'docker-standby': [
    'While overlayd is down, nothing responds on its Docker plugin socket, which delays the start of dockerd by minutes.',
    'Start `overlayd-standby.socket`; see [start order](../reference/docker.md#start-order).',
  ],
  'docker-start': [
    'Docker could not start containers while overlayd was down.',
    'Start overlayd, which then starts the containers, or run the `docker start` command that the finding prints.',
  ],
  'docker-subnet': [
    'Docker shows a subnet for a network that differs from the subnet of its containers.',
    'Recreate the network with the command that the finding prints.',
  ],
  'docker-t1': [
    'A Docker network has the option `parent=` but uses the bridge driver, so its containers are not on the overlay network.',
    'Recreate the network with `-d macvlan`.',
  ],
  'docker-t3': [
    'Docker is in swarm mode and uses the same ports as overlayd.',
    'Use the [managed plugin](../reference/swarm.md), or set other ports on all hosts.',
  ],
  'docker-t4': [
    'The macvlan mode isolates the containers of one host from each other, or hides their traffic from overlayd.',
    'Recreate the network with the [mode](../reference/macvlan.md#macvlan-modes) that you need.',
  ],
  'docker-t5': [
    'overlayd does not start at boot before Docker, or a TAP is missing or is removed when overlayd stops.',
    'Install the systemd unit and run `systemctl enable overlayd`. For a TAP, apply the fix that the finding prints.',
  ],
  'docker-t6': [
    'The MTU or gateway of a macvlan network differs from that of the overlayd network.',
    'Set the same values in Docker and overlayd, and restart the containers.',
  ],
  'docker-t7': [
    'A macvlan network is on a VLAN of the TAP, and the VLAN tag makes each packet four bytes larger.',
    'Use a separate overlayd network instead of the VLAN, or set a smaller MTU in the containers.',
  ],
  'docker-t8': [
    'Docker on this host allocates addresses that other hosts allocate too.',
    'Recreate the network with the command that the finding prints.',
  ],
  'duplicate-ip': [
    'Two containers of a network have the same IP address, so one of them is not reachable.',
    'Recreate one of them with another address. With macvlan, give each host its own `--ip-range`.',
  ],
  'duplicate-mac': [
    'Two containers or machines of a network have the same MAC, so only one of them is reachable at a time.',
    'Recreate one of them with another MAC. The other one needs no restart.',
  ],
  'duplicate-name': [
    'Containers on different hosts have the same name, so their names and aliases resolve to all of them.',
    'Rename unrelated containers, or label replicas; see [the same name on several hosts](../guides/docker.md#the-same-name-on-several-hosts).',
  ],
  'egress-hosts': [
    'A host in the option `egress-via` is unusable or does not share its LAN, containers bypass that host, a prefix has no effect, or an unencrypted network leads into a LAN.',
    'Follow the finding. Only the doctor of the [egress host](../reference/egress.md) checks its `share-lan`, so run `overlayd doctor --all`.',
  ],
  ephemeral: [
    'Ephemeral hosts that are gone are not removed, because this host is cut off, too few permanent hosts are up, or a removal fails.',
    'Start the permanent hosts that the finding names; see [ephemeral hosts](../reference/hosts.md#ephemeral-hosts).',
  ],
  examined: [
    'No daemon is running, so the doctor checked the configuration that a daemon would start with.',
    'To check another file, run `overlayd doctor --config FILE`.',
  ],
  'fast-path': [
    'This note names the mode of the kernel fast path, and the reason for that mode.',
    'If the kernel or a sandbox refuses the fast path, see its [requirements](../reference/fast-path.md#requirements).',
  ],
  firewall: [
    "This host's own firewall closes the gossip, data or fast path port to the other hosts. As a note: only the fast path is affected, or no other host is expected.",
    'Run the command that the finding prints; see [open the ports](../guides/install.md#open-the-ports).',
  ],
  'foreign-filter': [
    "Another program's tc filter or tcx program runs before overlayd's on one of overlayd's interfaces.",
    'Exclude these interfaces in that program; see [other programs](repairs.md).',
  ],
  'gossip-port': [
    'Gossip with another host works only over TCP, because UDP is blocked.',
    'Open UDP 7946 (`gossip-port`; 7956 on Kubernetes Nodes) between the hosts, in both directions.',
  ],
  'host-link': [
    'Containers have no outbound access, or this host cannot reach them.',
    'See the cause that the finding names, and [outbound access](../reference/routing.md#outbound-access).',
  ],
  identities: [
    'The file that the setting `identities` names is unreadable or invalid.',
    'Correct the line that the finding names.',
  ],
  identity: [
    'Two hosts use the same name, the key of a host is not accepted, this host is revoked, or its list of keys was damaged.',
    'Set another `node-name`, or run `overlayd identities forget HOST` for a reinstalled host; see [identities](../reference/hosts.md#what-a-revocation-does).',
  ],
  interface: [
    'A running container has lost its interface on an overlayd network, so it sends and receives nothing there. The finding names the cause, such as a removed network or a duplicate address.',
    'Run the command that the finding prints, usually `docker restart NAME`; see [restarts](../reference/docker.md#restarts-and-capabilities).',
  ],
  'interface-changed': [
    "A container's interface is down, or has lost its address or MAC. overlayd does not undo changes inside a container.",
    'Undo the change in the container, or restart the container; see [repairs](repairs.md).',
  ],
  'interface-repair': [
    "Another program has changed one of overlayd's interfaces or its filters, and overlayd cannot undo that.",
    'See the cause that the finding names, and [repairs](repairs.md).',
  ],
  isolation: [
    'The rules that keep containers away from the data, fast path and gossip ports of the hosts, or that keep the traffic between hosts on its interface, cannot be set.',
    'See the cause that the finding names, and [isolation from the hosts](../reference/networks.md#isolation-from-the-hosts).',
  ],
  kernel: [
    'The data path is slower than it could be, because a kernel feature is missing or disabled, or because of `io: dgram`.',
    'Use the kernel version or the setting that the finding names.',
  ],
  kubernetes: [
    'A Node cannot use the API server, is waiting for admission, has settings that do not fit the pod network, or runs pods without overlayd.',
    'Follow the finding; see [Kubernetes](../reference/kubernetes.md#findings).',
  ],
  'kubernetes-policy': [
    'A pod is closed because its rules are not known or are too many, or a NetworkPolicy is not enforced as it is written.',
    'See [NetworkPolicy](../reference/kubernetes-policy.md#when-a-pod-is-closed), and [its limits with Services](../reference/kubernetes-policy.md#services).',
  ],
  labels: [
    'An overlayd label of a container is ignored, because it is unknown or invalid, may come from the image, or is on a container that has no overlayd network of its own, on a Podman container or on a pod.',
    'Correct or [move the label](../reference/policy.md#labels-and-options-without-effect), recreate the container, or [trust the labels of the image](../reference/services.md#labels).',
  ],
  keyring: [
    'The keyring file is unreadable or invalid, a host lacks a key, or gossip from another machine cannot be decrypted.',
    'Compare the keyring files and the output of `overlayd keyring ls` on the hosts.',
  ],
  guard: [
    'overlayd drops traffic of a container that uses an address not assigned to it, or that acts as a DHCP server or IPv6 router. Or a new network has kept or lost `guard=strict` of a removed one.',
    'If the traffic is intended, see [containers that take addresses](../reference/networks.md#containers-that-take-addresses).',
  ],
  limits: [
    "Something exceeds a limit of overlayd, the kernel's neighbour table is nearly full or has overflowed, or the limit on open files is too low.",
    'See [limits](../reference/limits.md). For open files, raise `LimitNOFILE` or `ulimit -n`.',
  ],
  'lost-protection': [
    'A network is not encrypted, not internal or lacks `host-gateway=false` or egress hosts, unlike a removed network of its name.',
    'Run `overlayd networks update NAME --encrypted`, or the commands that the finding prints. `overlayd networks update NAME --confirm` accepts the loss, and the option `egress-via=none` that of egress hosts.',
  ],
  membership: [
    'A token has not admitted this host, a host has dropped out of a closed cluster, or two members apply different revocations.',
    'Follow the finding; see [hosts](../reference/hosts.md#when-a-host-cannot-join).',
  ],
  names: [
    "Containers cannot resolve the names of other containers, or overlayd cannot read the DNS servers in Docker's `daemon.json`.",
    'See the cause that the finding names, and [names](../reference/names.md#where-names-do-not-work).',
  ],
  network: [
    'Hosts have different definitions of a network, or a merge after a partition has changed an option.',
    'Give the network the same VNI, subnet and encryption on all hosts, or set the option that the finding names.',
  ],
  networkd: [
    'systemd-networkd manages a TAP, so a DHCP server in a container could give this host a default route.',
    'Exclude the TAP in the `.network` file that the finding names.',
  ],
  'open-cluster': [
    'No gossip key is required, so any machine that reaches port 7946 can join and control the cluster.',
    'Close the cluster with `overlayd init --adopt` ([how](open-clusters.md#close-a-running-cluster)), give all hosts a [keyring](open-clusters.md#use-a-keyring-file), or accept the risk with `open: true`.',
  ],
  'path-mtu': [
    'The path MTU to a host is smaller than the MTU of the underlay interface. No traffic is lost.',
    'For more throughput, lower the MTU of the interface or fix the path.',
  ],
  peer: [
    'A host is down, or no other host can be reached.',
    'Start that host and open the gossip port. Remove a host that is permanently gone with `overlayd peers rm HOST`.',
  ],
  podman: [
    "Podman has containers on overlayd's networks, but its API does not respond, so their health checks are ignored.",
    'Run `systemctl enable --now podman.socket`; see [health checks](../guides/podman.md#health-checks).',
  ],
  policy: [
    'Network policy closes a container or a published port, or rules are ignored, may lack the prefix `dns:`, match nothing or several Compose projects, differ between backends or can be bypassed, or stored rules are missing, or a network has got its mode from a removed one or by a merge.',
    'Apply the fix that the finding prints; see [network policy](../reference/policy.md).',
  ],
  port: [
    'Another program uses a port that overlayd needs.',
    'Stop the program that the finding names, or choose another port.',
  ],
  'published-ports': [
    'A published port does not reach its container, for some or all clients.',
    'Apply the fix that the finding prints; see [published ports](../reference/ports.md#limits).',
  ],
  rights: ['overlayd lacks a capability that it needs.', 'Run overlayd as root, or grant the capability.'],
  roles: [
    'The cluster has only one administrator, a member does not enforce roles, or a worker has a change that no administrator has, for example after a restore.',
    'Follow the finding; see [roles](../reference/hosts.md#roles).',
  ],
  route: [
    'The subnet of a network overlaps the LAN or another route of this host, so containers cannot reach both.',
    'If they need those addresses, [recreate the network](../guides/cluster.md#enlarge-a-network) with another subnet.',
  ],
  routed: [
    'Containers cannot reach a routed network, because it overlaps an older routed network or exceeds the limits of this host.',
    '[Recreate the network](../guides/cluster.md#enlarge-a-network) with another subnet, or route fewer networks; see [routing](../reference/routing.md).',
  ],
  router: [
    'Traffic cannot cross a port-translating router, because its network is not encrypted, or because no member relays between two routers.',
    'Run `overlayd networks update NAME --encrypted`, or run a member with a public address without `relay: off`.',
  ],
  seed: [
    'A host in the setting `join` accepts no connection, or refuses to let this host join.',
    'Start overlayd there, correct the setting `join`, or give both hosts the same keyring, as the finding says.',
  ],
  services: [
    'No backend of a service accepts connections, or the services exceed the limits of this host.',
    'Check the backends with `overlayd services inspect NAME`; see [services](../reference/services.md#limits).',
  ],
  session: [
    'This host has no encrypted session with another host, so encrypted networks carry no traffic between them.',
    'Correct the keys, versions, ports or addresses, as the finding says.',
  ],
  'state-dir': [
    'The state directory is not writable, is accessible to other users, or is on a full file system.',
    'Correct its owner and mode (0700), or free disk space.',
  ],
  tap: [
    'The TAP of a network is missing, or was deleted and recreated.',
    'Start overlayd if it is not running, then restart the macvlan containers of the network.',
  ],
  'tap-filter': [
    'The kernel refused the filter that keeps containers from giving this host an IPv6 route.',
    'Set `accept_ra=0` on the TAP, or use a newer kernel; see [the host on a TAP](../reference/macvlan.md#the-host-on-a-tap).',
  ],
  'tap-mtu': [
    'The MTU of a TAP does not match the underlay.',
    'Restart overlayd, which corrects the MTU, or remove `mtu=` from the configuration.',
  ],
  token: [
    'A token leads to addresses that its issuers have left, a reusable token is turning hosts away, or the token of an autoscaling group is about to expire or has ended.',
    'Create a new token, and put it into the launch template; see [autoscaling](../guides/hosts.md#autoscaling).',
  ],
  tun: [
    '`/dev/net/tun` is missing, or overlayd has no permission to open it.',
    'Run `modprobe tun`. In a container, add `--device /dev/net/tun`.',
  ],
  'unencrypted-network': [
    'Podman created an unencrypted network in a cluster that has encrypted ones, perhaps through a misspelt name or a dropped option.',
    'Confirm, encrypt or remove the network as the finding says; see [Podman](../reference/podman.md#encrypted-networks).',
  ],
  unchecked: [
    '`overlayd doctor --all` lacks findings of a host, because the host is down, sent no response, runs 0.4.0 or earlier, or has too many. As a note: some checks cover only this host, or only its newest containers.',
    'Run `overlayd doctor` on that host.',
  ],
  version: [
    'Another host runs an incompatible version of overlayd.',
    'Upgrade the host with the older version.',
  ],
  workers: [
    'A packet thread is stalled, or was restarted.',
    'Look for the reason in the log. The machine may be short of CPU.',
  ],
} as const satisfies Record<string, readonly [what: string, fix: string]>;

export type Check = keyof typeof CHECKS;
