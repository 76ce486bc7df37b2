/**
 * All checks of `overlayd doctor`: what is wrong when one of them reports something, and what to do. docs/troubleshooting.md
 * is made from this table: `npm run docs` renews it. The findings themselves name hosts, ports and files.
 */
export const CHECKS = {
  address: [
    'A configured address is no longer on this host, or another host announces the same one.',
    'Correct `--advertise-addr` or `--data-path-addr`, as the finding says.',
  ],
  clock: ['The clock of another host differs by a second or more.', 'Run a time service on both.'],
  clone: [
    'Two hosts share an identity, because the state folder of one was copied to the other; or this host set such a copy aside.',
    'See [cloned machines](install.md#cloned-machines).',
  ],
  config: ['The configuration is refused, or has a questionable value.', 'Correct the key that it names.'],
  daemon: ['The daemon does not answer, or is not ready.', 'Start it, or join the cluster again.'],
  'data-port': [
    "Another host's data port, or this host's, cannot be reached.",
    'Open UDP 4789 (`--data-port`) in firewalls and security groups, both ways.',
  ],
  docker: ['Docker could not be asked.', 'Run the doctor as root, or correct `--docker-socket`.'],
  'docker-standby': [
    'Nothing answers Docker while overlayd is down, which delays the start of dockerd by minutes.',
    'Start `overlayd-standby.socket`; see [start order](docker.md#start-order).',
  ],
  'docker-start': [
    'Docker could not start containers while overlayd was down.',
    'Start overlayd, which starts them; or run the `docker start` line that the finding prints.',
  ],
  'docker-subnet': [
    'Docker shows another subnet for a network than its containers have.',
    'Create the network again with `--subnet`, as the finding prints it.',
  ],
  'docker-t1': [
    'A Docker network has `parent=` but is a bridge, so its containers are not on the overlay.',
    'Create it again with `-d macvlan`.',
  ],
  'docker-t3': [
    'Docker is in swarm mode and uses the same ports.',
    'Use the [managed plugin](swarm.md), or other ports on all hosts.',
  ],
  'docker-t4': [
    'The macvlan mode separates containers of one host, or hides their traffic from overlayd.',
    'Create the network with the [mode](macvlan.md#macvlan-modes) that you need.',
  ],
  'docker-t5': [
    'A TAP is missing, would not outlive overlayd, or comes after dockerd at boot.',
    'Install the systemd unit, which starts overlayd before dockerd.',
  ],
  'docker-t6': [
    'MTU or gateway of a macvlan network differ from those of the overlayd network.',
    'Set them in overlayd, and restart the containers.',
  ],
  'docker-t7': [
    'A macvlan network is on a VLAN of the TAP, whose tag takes four bytes of each packet.',
    'Use a network of its own instead, or a smaller MTU in the containers.',
  ],
  'docker-t8': [
    'Docker allocates addresses on this host that others allocate too.',
    'Create the network again, with the line that the finding prints.',
  ],
  'duplicate-ip': [
    'Two containers of a network have the same IP address.',
    'Restart one with another address; check `--ip-range`.',
  ],
  'duplicate-mac': [
    'Two hosts announce the same MAC address.',
    'Restart one of the containers with another address or MAC.',
  ],
  examined: [
    'No daemon runs, so the doctor examined the configuration that one would use.',
    'Examine another file with `--config FILE`.',
  ],
  'gossip-port': [
    'Gossip with another host passes by TCP only.',
    'Open UDP 7946 (`--gossip-port`) between the hosts, both ways.',
  ],
  'host-link': [
    'Containers of a network have no way out, and this host does not reach them.',
    'See the cause that it names, and [the way out](networks.md#the-way-out).',
  ],
  identities: ['The file of `--identities` cannot be used.', 'Correct the line that it names.'],
  identity: [
    'Two hosts use one name, or a host has another key than before, or was revoked.',
    'Set a different `--node-name` on one; see [identities](identities.md).',
  ],
  interface: [
    'A running container has lost its interface on an overlayd network, so it sends and receives nothing there.',
    'Run the command that the finding prints, usually `docker restart NAME`; see [restarts](docker.md#restarts-and-capabilities).',
  ],
  kernel: [
    'The kernel, what it allows, or `--io dgram` makes the data path slower.',
    'Use the kernel version or the setting that it names.',
  ],
  labels: [
    'An overlayd label of a container is ignored, because it is invalid or comes from the image.',
    'Correct the label, or [trust the labels of the image](services.md#labels).',
  ],
  keyring: [
    'The keyring file cannot be used, or a host lacks a key.',
    'Compare the files, and `overlayd keyring ls` on the hosts.',
  ],
  guard: [
    'A container of the Docker driver sends traffic that the guard drops: from a source address that is not its own, or as a DHCP server or router.',
    'If this is intended, see [containers that take addresses](networks.md#containers-that-take-addresses).',
  ],
  limits: ['The process may open too few files.', 'Raise `LimitNOFILE` or `ulimit -n`.'],
  names: [
    'Containers cannot find those of other hosts by name.',
    'See [names](names.md#where-names-do-not-work): the unit `overlayd-names.socket` is missing, or the kernel is too old.',
  ],
  network: [
    'Hosts define a network differently.',
    'Give it the same VNI, subnet and encryption on all hosts.',
  ],
  networkd: [
    'systemd-networkd configures a TAP, and could take a default route from a DHCP server in a container.',
    'Leave the TAP out of the `.network` file that it names.',
  ],
  'open-cluster': [
    'No gossip key is required, so any machine that reaches port 7946 can join and control the cluster.',
    'Give all hosts a [keyring](encryption.md), or accept the risk with `--open`.',
  ],
  'path-mtu': [
    'The path to a host carries smaller packets than the interface sends.',
    'No traffic is lost. Lower the MTU of the interface, or fix the path, for more throughput.',
  ],
  peer: ['A host is down, or no other host can be reached.', 'Check that host; open the gossip ports.'],
  port: ['A port of overlayd is taken.', 'Stop the program that it names, or choose another port.'],
  'published-ports': [
    'Published ports do not lead to their containers, not for all clients, or not on this host.',
    'See the cause that it names, and [published ports](ports.md#limits).',
  ],
  rights: ['A capability is missing.', 'Run as root, or grant it.'],
  route: [
    "A network's subnet overlaps the LAN of this host or another of its routes, so containers cannot reach both.",
    'Create the network again with another `--subnet`.',
  ],
  routed: [
    "Containers don't reach those of a routed network: an older one has the same addresses, or there are too many.",
    'Create the network again with another `--subnet`; see [routing](routing.md).',
  ],
  seed: [
    'A host given with `--join` accepts no connection, or refuses to let this host join.',
    'Start overlayd there, correct `--join`, or give both hosts the same keyring, as the finding says.',
  ],
  services: [
    'No container of a service takes connections, or this host has no room for all services.',
    'See the containers that it names, and [services](services.md#limits).',
  ],
  session: [
    'No encrypted session with another host, so no traffic of encrypted networks.',
    'The finding names the cause: keys, versions, ports or addresses.',
  ],
  'state-dir': [
    'The state folder cannot be written, is open to others, or is full.',
    'Correct owner and mode (0700), or free disk space.',
  ],
  tap: ['The TAP of a network is missing.', 'Start overlayd, then restart the containers of the network.'],
  'tap-filter': [
    'The kernel refused the filter that keeps containers from giving this host an IPv6 route.',
    'Set `accept_ra=0` on the TAP, or use a newer kernel; see [the host on a TAP](macvlan.md#the-host-on-a-tap).',
  ],
  'tap-mtu': [
    'The MTU of a TAP does not fit the underlay.',
    'Restart overlayd, which sets it, or remove `mtu=`.',
  ],
  tun: [
    '`/dev/net/tun` is missing or may not be opened.',
    '`modprobe tun`; in a container `--device /dev/net/tun`.',
  ],
  version: ['Another host runs an incompatible version.', 'Upgrade the older one.'],
  workers: [
    'The packet loop stalls or was restarted.',
    'Look for the reason in the log; the machine may be short of CPU.',
  ],
} as const satisfies Record<string, readonly [what: string, cure: string]>;

export type Check = keyof typeof CHECKS;
