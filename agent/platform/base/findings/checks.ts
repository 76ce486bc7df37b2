/**
 * All checks of `overlayd doctor`, each with its usual meaning and a link relative to docs/reference.
 * `npm run docs` generates docs/reference/findings.md from this table. The findings themselves name the exact
 * cause and its fix.
 */
export const CHECKS = {
  address: ["This host's address is missing, unreachable or announced by another host.", 'underlay.md'],
  addresses: [
    'Containers get no address, or use addresses that another host took over.',
    'hosts.md#addresses',
  ],
  'ambiguous-name': [
    'A name means different containers on two networks.',
    'names.md#a-name-on-several-networks',
  ],
  clock: ['The clocks of two hosts differ by a second or more.'],
  clone: ['A state directory was copied to another machine.', 'installation.md#cloned-machines'],
  'compose-bridge': [
    "A Compose project runs on a bridge of this host, apart from its containers on the cluster's network.",
    '../guides/compose.md',
  ],
  config: ['The configuration is invalid, or has a questionable value.', 'configuration.md'],
  daemon: [
    'The daemon does not respond, or is not ready.',
    '../guides/troubleshooting.md#overlayd-does-not-start',
  ],
  'data-port': ['The data port of another host does not respond.', '../guides/install.md#open-the-ports'],
  'descriptor-store': ['systemd cannot keep all containers connected while overlayd restarts.'],
  discovery: ['The Docker API of a network omits containers, or is unavailable.', 'discovery.md'],
  docker: ['Docker is not running, or could not be examined.'],
  'docker-networks': [
    'overlayd could not create or remove a network in Docker.',
    'networks.md#networks-in-docker',
  ],
  'docker-option': [
    'An option of a network or container of Docker or Podman has no effect.',
    'docker.md#differences-from-a-bridge-network',
  ],
  'docker-standby': ['Docker would take minutes to start while overlayd is down.', 'docker.md#start-order'],
  'docker-start': ['Docker could not start containers while overlayd was down.', 'docker.md#start-order'],
  'docker-subnet': ["Docker shows a different subnet than the network's containers use."],
  'docker-t1': ['A Docker network has the option `parent=`, but uses the bridge driver.', 'macvlan.md'],
  'docker-t3': ["Docker's swarm mode uses the same ports as overlayd.", 'swarm.md'],
  'docker-t4': [
    'The macvlan mode isolates containers, or hides their traffic from overlayd.',
    'macvlan.md#macvlan-modes',
  ],
  'docker-t5': ['overlayd or a TAP may be missing when Docker starts.', 'macvlan.md'],
  'docker-t6': ['A macvlan network has the wrong MTU or gateway.', 'macvlan.md'],
  'docker-t7': ['A VLAN tag makes the packets of a macvlan network larger.', 'macvlan.md'],
  'docker-t8': ['Docker on this host allocates addresses that other hosts allocate too.'],
  'docker-version': [
    'This version of Docker has a defect that affects some containers.',
    'docker.md#docker-versions',
  ],
  'duplicate-ip': ['Two containers of a network have the same IP address.'],
  'duplicate-mac': ['Two containers of a network have the same MAC.'],
  'duplicate-name': [
    'Containers that are not declared as replicas have the same name.',
    'names.md#two-containers-of-one-name',
  ],
  'egress-hosts': ['The option `egress-via` does not work as written, or is unsafe.', 'egress.md'],
  ephemeral: ['Ephemeral hosts that are gone are not being removed.', 'hosts.md#ephemeral-hosts'],
  examined: ['No daemon is running, so the doctor checked the configuration file.'],
  'fast-path': ['This note explains the mode of the fast path.', 'fast-path.md#requirements'],
  firewall: [
    "This host's firewall blocks a port that other hosts need.",
    '../guides/install.md#open-the-ports',
  ],
  'foreign-filter': ["Another program filters packets on one of overlayd's interfaces.", 'repairs.md'],
  'gossip-port': [
    'The gossip port of another host is blocked for UDP.',
    '../guides/install.md#open-the-ports',
  ],
  guard: [
    'A container uses an unassigned address, or acts as a DHCP server or IPv6 router.',
    'networks.md#containers-that-take-addresses',
  ],
  'host-link': [
    'Containers have no outbound access, or this host cannot reach them.',
    'routing.md#outbound-access',
  ],
  identities: ['The identities file is unreadable or invalid.'],
  identity: [
    "Two hosts have the same name, or a host's key or address is refused.",
    'hosts.md#what-a-revocation-does',
  ],
  interface: ['A running container has lost its interface.', 'docker.md#lost-interfaces'],
  'interface-changed': ["A container's interface is down, or has lost its address.", 'repairs.md'],
  'interface-repair': ["overlayd cannot undo another program's change to an interface.", 'repairs.md'],
  isolation: [
    'overlayd cannot install the rules that protect the traffic between hosts.',
    'networks.md#isolation-from-the-hosts',
  ],
  kernel: ['Traffic is slower because a kernel feature is missing or disabled.'],
  keyring: [
    'The keyring file is invalid, or hosts have different keys.',
    'open-clusters.md#use-a-keyring-file',
  ],
  kubernetes: ['A Node cannot use the API server, or cannot provide the pod network.', 'kubernetes.md'],
  'kubernetes-policy': [
    'A NetworkPolicy is not known yet, or is not enforced as written.',
    'kubernetes-policy.md',
  ],
  labels: ['An overlayd label of a container is ignored.', 'services.md#labels'],
  limits: ['A limit of overlayd or the kernel is reached, or nearly reached.', 'limits.md'],
  'lost-protection': [
    'A recreated network lacks a protection that it had, such as encryption.',
    'networks.md',
  ],
  membership: [
    'A host is not admitted, or members disagree about removed hosts.',
    'hosts.md#when-a-host-cannot-join',
  ],
  names: ['Containers cannot resolve names.', 'names.md#where-names-do-not-work'],
  network: ['Hosts have defined a network differently.', 'networks.md'],
  networkd: ["systemd-networkd manages a TAP, so a container could change this host's routes."],
  'path-mtu': ['The path to a host has a smaller MTU than the interface.', 'mtu.md'],
  peer: [
    'A host is down, or no other host can be reached.',
    '../guides/troubleshooting.md#a-host-does-not-join-or-is-down',
  ],
  podman: [
    "Podman's API does not respond, so health checks are ignored.",
    '../guides/podman.md#health-checks',
  ],
  policy: ['Network policy may deny or allow more than you intended.', 'policy.md'],
  port: ['Another program uses a port that overlayd needs.'],
  'published-ports': ['A published port does not reach its container.', 'ports.md'],
  rights: ['overlayd lacks a capability that it needs.'],
  roles: ['The cluster has only one administrator, or a member does not enforce roles.', 'hosts.md#roles'],
  route: ["A network's subnet overlaps a route of this host.", '../guides/cluster.md#enlarge-a-network'],
  routed: ['Containers cannot reach a routed network.', 'routing.md'],
  router: ['Traffic cannot reach a host behind a router.', '../guides/home.md'],
  'run-dir': [
    'The directory of the admin socket is full, so a restart may break connections.',
    'failures.md#when-run-is-full',
  ],
  seed: ['A host in the setting `join` is unreachable, or refuses this host.'],
  selinux: ["SELinux lacks overlayd's policy module.", 'installation.md#selinux'],
  services: [
    'A service has no working backend, has one that stays unhealthy, or exceeds a limit.',
    'services.md',
  ],
  session: ['Two hosts cannot exchange encrypted traffic.', 'encryption.md'],
  'state-dir': ['The state directory is not writable, or other users can access it.'],
  tap: ['The TAP of a network is missing, or was recreated.', 'macvlan.md'],
  'tap-filter': ['Containers could give this host an IPv6 route.', 'macvlan.md#the-host-on-a-tap'],
  'tap-mtu': ['The MTU of a TAP does not match the underlay.', 'mtu.md'],
  'tap-route': ['This host has learnt an IPv6 route from a container.', 'macvlan.md#the-host-on-a-tap'],
  token: ['A token no longer admits hosts, or expires soon.', '../guides/hosts.md#autoscaling'],
  tun: ['overlayd cannot open `/dev/net/tun`.'],
  unchecked: ['The doctor could not check every host or container.'],
  unit: ['systemd fails to start the service before the daemon runs.'],
  version: [
    'This host or another one is refused, because its version of overlayd is too old.',
    'versions.md',
  ],
  workers: [
    'The packet thread is stalled, was restarted, or is saturated while another core is idle.',
    'limits.md#packet-threads',
  ],
} as const satisfies Record<string, readonly [meaning: string, link?: string]>;

export type Check = keyof typeof CHECKS;
