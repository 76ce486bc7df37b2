/**
 * The symptoms that docs/guides/troubleshooting.md starts from, each with the commands to run and the usual
 * causes.
 */
import { TRANSCRIPTS } from './transcripts.ts';
import type { Transcript } from './transcripts.ts';

export interface Symptom {
  readonly title: string;
  /** What the user sees. */
  readonly seen: string;
  readonly commands: readonly (readonly [command: string, purpose: string])[];
  readonly examples?: readonly Transcript[];
  readonly causes: readonly (readonly [cause: string, fix: string])[];
}

export const SYMPTOMS: readonly Symptom[] = [
  {
    title: 'Name not found',
    seen: 'A container gets "bad address", "Name or service not known" or NXDOMAIN for the name of another container.',
    commands: [
      ['overlayd containers web db', 'are both listed, and on the same network?'],
      ['overlayd services inspect db', 'which containers have this name?'],
      ['docker exec web nslookup db', 'what does the container receive?'],
    ],
    examples: [TRANSCRIPTS.misspeltName],
    causes: [
      [
        'A container is not listed, because it was started without `--network`, or Compose lacks `external: true`.',
        'Run `docker network connect blue web`, or [correct the Compose file](docker.md#compose).',
      ],
      [
        'Compose has started the project on a bridge, because `overlayd compose` was not run on this host (finding `compose-bridge`). A database may then run twice.',
        'Save the data of that second database, and run the commands that the doctor prints. They [place the services](../guides/compose.md#place-the-services), and delete no volume.',
      ],
      ['The name is misspelt.', '`overlayd explain web db` suggests a similar name.'],
      [
        'The name comes and goes, because its container crashes and restarts. Only running containers have names.',
        "On its host, `docker inspect -f '{{.RestartCount}}' db` counts the restarts, and `docker logs db` shows why.",
      ],
      [
        "The name is an alias from Compose's `links`, and its service runs on another host.",
        'Give that service [a network alias](docker.md#compose) instead.',
      ],
      [
        'The containers are on different networks. Names resolve only within a network.',
        'Attach both to one network: `docker network connect blue web`.',
      ],
      [
        "overlayd is stopped on the host of the client. Docker then resolves only the containers of that host, and Podman's containers resolve nothing.",
        'Run `systemctl start overlayd`.',
      ],
      [
        'The host of the other container is down, or has not joined.',
        'See [a host does not join](#a-host-does-not-join-or-is-down).',
      ],
      [
        'The helper that lets overlayd answer DNS queries inside containers is not running (finding `names`).',
        'Run `systemctl enable --now overlayd-names.socket`. Linux must be 5.12 or newer.',
      ],
      [
        "The program uses another DNS server than the one in the container's `/etc/resolv.conf`.",
        'Use that server; see [names](../reference/names.md#where-names-do-not-work).',
      ],
      [
        'The container belongs to Podman or Nomad, and is only on an `--internal` network.',
        'Attach it to a second network that has a gateway.',
      ],
    ],
  },
  {
    title: 'No internet',
    seen: 'A container reaches other containers, but outside addresses give "Network is unreachable", "No route to host" or a timeout, or outside names give "bad address".',
    commands: [
      ['docker exec web ip route', 'is there a default route?'],
      ['docker exec web nslookup example.org', 'do outside names resolve?'],
      ['overlayd networks inspect blue', 'is the network internal, and what is its gateway?'],
      ['overlayd explain web 192.0.2.1 --port 443', 'where does the first packet go?'],
    ],
    causes: [
      ['The network was created with `--internal`.', 'Recreate it without that option.'],
      [
        'The network has the option `host-gateway=false`, which it may have inherited, and [your own router](../reference/routing.md#your-own-router) does not run.',
        'Start the router, or run `overlayd networks update NAME --opt host-gateway=true`.',
      ],
      [
        'The subnet [gets no route](../reference/routing.md#subnets-that-get-no-route) on this host (finding `host-link`).',
        'Apply the fix that `overlayd doctor` prints.',
      ],
      [
        'firewalld, another nftables chain or a routing rule blocks forwarding, or IP forwarding is off (finding `host-link`).',
        'Apply the fix that `overlayd doctor` prints.',
      ],
      [
        "The container's outbound rules do not allow the destination. They can also keep [outside names](../reference/policy.md#dns-queries) from resolving.",
        '`overlayd flows --denied` lists the flow; [add a rule](policy.md#limit-outgoing-connections).',
      ],
      [
        'The subnet of an overlay network overlaps your LAN or VPN, and hides the machine with that address.',
        'Recreate that network with [another subnet](networks.md#choose-the-subnet).',
      ],
      [
        'The network has `egress-via`, and the host through which its traffic leaves is down or has lost its own Internet access.',
        'Repair that host, or [name another one](../reference/egress.md#when-a-host-is-down). `overlayd networks inspect blue` shows the host in use.',
      ],
      [
        "Outside addresses work, but their names do not, because the container's DNS server does not respond. `overlayd doctor` does not test that server.",
        "Correct the container's `--dns`, `dns` in `/etc/docker/daemon.json`, or the host's `/etc/resolv.conf`. Restart Docker if you have changed its file, and recreate the container.",
      ],
      ['overlayd runs with `host-link: off`.', 'Remove that option and restart overlayd.'],
    ],
  },
  {
    title: 'A published port does not work',
    seen: 'Connections to a port published with `-p` are refused or time out. `docker ps` never shows the ports of these networks, so that is no sign of a fault.',
    commands: [
      ['overlayd services', 'is the port listed, and on which host?'],
      ['overlayd doctor', 'why is it not open on this host?'],
      [
        'overlayd explain 203.0.113.7 host-a --port 8080',
        "does the host's firewall or a policy drop this client?",
      ],
      ['docker exec web netstat -ltn', 'does the server listen on 0.0.0.0?'],
    ],
    examples: [TRANSCRIPTS.takenPort],
    causes: [
      ['The server listens on 127.0.0.1 inside the container.', 'Make it listen on `0.0.0.0`.'],
      [
        'The client is a container, and connects to `web:8080` for `-p 8080:80`.',
        "Inside the network, use the container's port: `web:80`.",
      ],
      [
        'The client connects to another host. A port opens only on the host of its container.',
        'Connect to that host, or open another port on all hosts with `overlayd services publish web 8081:80`; see [mesh ports](ports.md#mesh-ports).',
      ],
      [
        'The network has no outbound access, which published ports need (finding `published-ports`).',
        'See [no internet](#no-internet).',
      ],
      [
        'Another program or network has the port (finding `published-ports`).',
        'Stop that program, or publish another port.',
      ],
      [
        'A rule in `DOCKER-USER` or a security group drops the packets. Connections that overlayd proxies are also subject to `INPUT`.',
        'Allow the port there.',
      ],
      [
        "The container's policy does not allow the client (finding `policy`).",
        "[Add a rule](policy.md#change-a-rule) with the container's port, such as `outside:80`.",
      ],
    ],
  },
  {
    title: 'Containers on two hosts do not reach each other',
    seen: 'The name resolves, but pings and connections time out, or connections are refused.',
    commands: [
      ['overlayd explain web db --port 5432', 'what does each host do with the first packet?'],
      ['overlayd flows --denied', 'does a policy drop it?'],
      ['overlayd ping host-b', 'do the gossip port and the data port answer?'],
      ['overlayd capture --network blue', 'which frames pass this host, and why are some dropped?'],
    ],
    examples: [TRANSCRIPTS.blockedDataPort, TRANSCRIPTS.deniedByPolicy, TRANSCRIPTS.loopbackServer],
    causes: [
      [
        'A policy denies the connection. Denied packets get no reply, also within one host.',
        '[Add a rule](policy.md#change-a-rule).',
      ],
      [
        'The server is stopped, hung or paused, so it accepts no connections. `explain` reports that.',
        'Read `docker logs db`, and restart or unpause the container.',
      ],
      [
        'The server listens only on IPv6, or only on 127.0.0.1, so connections are refused. `explain` reports both.',
        'Make it listen on `0.0.0.0`.',
      ],
      [
        'The client uses a former address of the server. A container can get another address when it starts.',
        'Connect to the name, and restart a client that resolves it only once.',
      ],
      [
        'One host is behind a home router, and the network is unencrypted (finding `router`).',
        'Run [`overlayd networks update NAME --encrypted`](networks.md#encrypt-a-network).',
      ],
      [
        'A firewall or security group blocks the data port (finding `data-port`).',
        '[Open the data port](install.md#open-the-ports) between the hosts, in both directions.',
      ],
      [
        'The containers are on different networks.',
        'Attach both to one network, or [route](../reference/routing.md) the networks.',
      ],
      [
        'The hosts define the network differently (finding `network`).',
        'Follow the fix in `overlayd networks inspect blue`.',
      ],
      [
        'The network is encrypted, and the two hosts have not agreed on keys (finding `session`).',
        '`overlayd peers` shows why. Also compare `overlayd keyring ls` on both hosts.',
      ],
      [
        'Two containers have the same address (finding `duplicate-ip`), usually because Docker chooses addresses on each host separately.',
        'Recreate the Docker network with `--ipam-driver overlayd` on every host.',
      ],
      [
        'Two containers have the same MAC (finding `duplicate-mac`).',
        'Recreate one of them without `--mac-address`, or with another one.',
      ],
      [
        'A container sends from an address that Docker did not give it (finding `guard`).',
        'See [containers that take addresses](../reference/networks.md#containers-that-take-addresses).',
      ],
      ['A container has lost its interface (finding `interface`).', 'Run `docker restart web`.'],
    ],
  },
  {
    title: 'A service refuses connections',
    seen: 'Connections to a name that several containers share are refused, or reach only some of the containers.',
    commands: [
      ['overlayd services inspect web', 'what is the state of each backend?'],
      ['overlayd explain client web --port 80', 'does each backend listen on the port?'],
    ],
    causes: [
      [
        'A backend listens on another port, so the others get its connections. `explain` names it.',
        'Correct the configuration of that container, and recreate it.',
      ],
      [
        'Unhealthy containers of Podman get connections, because overlayd cannot read their health.',
        'Run `systemctl enable --now podman.socket`.',
      ],
      [
        'A backend stays `unhealthy`, or none is `running` or `healthy` (finding `services`).',
        'Run `docker inspect` or `podman inspect` on the host of a backend to see why its health check fails.',
      ],
      [
        'The client is a host. Only containers of the network reach a virtual IP.',
        'Publish a port: `overlayd services publish web 8080:80` opens it on every host; see [mesh ports](ports.md#mesh-ports).',
      ],
      [
        'The name is kept for a stopped container, although a copy of it or a container of another Compose project has the name too.',
        'Start that container; see [two containers of one name](../reference/names.md#two-containers-of-one-name).',
      ],
    ],
  },
  {
    title: 'Small packets pass, large transfers hang',
    seen: 'Ping works, but TLS handshakes, downloads or large UDP datagrams do not.',
    commands: [
      ['overlayd peers -o wide', 'what is the path MTU to each host?'],
      ['docker exec web ip link', 'what MTU does the container have?'],
    ],
    examples: [TRANSCRIPTS.narrowPath],
    causes: [
      [
        'The MTU of the network is too large for the underlay (finding `tap-mtu`).',
        'Remove the configured MTU and restart overlayd; see [MTU](../reference/mtu.md).',
      ],
      [
        'The path MTU is smaller than the interface MTU (finding `path-mtu`), and the sender ignores ICMP.',
        'Allow ICMP in the container, or lower the MTU of the underlay interface.',
      ],
    ],
  },
  {
    title: 'A container does not start',
    seen: '`docker run` fails with a network error, or containers stay down after a reboot.',
    commands: [
      ["docker inspect -f '{{.State.Error}}' web", 'what was the error?'],
      ['systemctl status overlayd', 'does the daemon run?'],
      ['overlayd networks ranges blue', 'does this host have free addresses?'],
    ],
    causes: [
      [
        '"overlayd is not running", or "plugin not found".',
        'Run `systemctl enable --now overlayd`. overlayd then starts the containers that have a restart policy.',
      ],
      [
        '"network blue not found": the network exists in the cluster, but not in the runtime on this host.',
        'Run the command that `overlayd docker-command blue --driver overlayd` prints. With Podman, run `podman network create -d overlayd blue`.',
      ],
      [
        '"network ID not found", with a long ID: `docker network prune` has removed the network while the container was stopped. The network has another ID when it returns, as a bridge network would.',
        'When `docker network ls` lists the network again, recreate the container. Or run `docker network disconnect blue web` and `docker network connect blue web`, and repeat any `--alias` and `--ip` there.',
      ],
      [
        'The network was created without `--ipam-driver overlayd`, so Docker chooses addresses of other hosts.',
        'Recreate the network on this host with that option.',
      ],
      [
        'The network "already exists with other settings".',
        'Recreate it on this host with the options that the other hosts use. If the error names a subnet that you did not choose, the network lacks `--ipam-driver overlayd`, or [`ipam.driver` in Compose](../reference/docker.md#compose).',
      ],
      [
        'No address is free, or the free addresses belong to a host that is down.',
        'Start that host. If it is permanently gone, run `overlayd peers rm HOST`; see [addresses](../reference/failures.md#when-another-host-is-down).',
      ],
      [
        '"port is already allocated".',
        'Publish another port, or free this one as the message says. `overlayd services` lists the ports in use, also those without containers.',
      ],
    ],
  },
  {
    title: 'A pod does not start, or has no network',
    seen: 'A pod stays in `Pending` or `ContainerCreating`, or its connections time out.',
    commands: [
      ['kubectl describe node NODE', 'is NetworkUnavailable true, and why?'],
      ['kubectl -n kube-system exec POD -- overlayd doctor', "POD is overlayd's pod on that Node"],
    ],
    causes: [
      [
        'The daemon of the Node has not joined the other Nodes yet (finding `kubernetes`).',
        '[Open the gossip port](install.md#open-the-ports) between the Nodes.',
      ],
      [
        'The container runtime uses other CNI directories.',
        'Set [`cni.binDir` and `cni.confDir`](kubernetes.md#settings).',
      ],
      [
        'The traffic of the pod is denied until its [policies](../reference/kubernetes-policy.md) are known (finding `kubernetes-policy`).',
        'Restore the API server.',
      ],
      [
        'A NetworkPolicy denies the connection, or its DNS query.',
        'Correct the policy; `overlayd flows --denied` lists the flow.',
      ],
    ],
  },
  {
    title: 'A host does not join, or is down',
    seen: '`overlayd status` says "not ready", or `overlayd peers` lacks a host or shows it as dead.',
    commands: [
      ['overlayd doctor', 'run it on both hosts'],
      ['overlayd invite ls', 'on a member: is the token still valid, and who has used it?'],
    ],
    examples: [TRANSCRIPTS.hostDown],
    causes: [
      [
        'A firewall blocks the gossip port (findings `firewall`, `seed` and `gossip-port`).',
        '[Open the gossip port](install.md#open-the-ports) between the hosts, in both directions.',
      ],
      [
        'The token is incomplete, used or expired, or the host that created it is down.',
        'Repeat the command that created the token, and join with the new one; see [the errors of `join`](../reference/hosts.md#when-a-host-cannot-join).',
      ],
      [
        'The host was reinstalled with `init`, and has created a second cluster (findings `keyring` and `membership`).',
        '[Bring that host back](cluster.md#if-the-host-has-created-a-second-cluster). Do not move the others to its cluster.',
      ],
      [
        'The host was removed, or belongs to another cluster.',
        'Run `overlayd leave --forget` on it, and join with a new token.',
      ],
      [
        'A host announces an address that the others cannot reach (finding `address`).',
        'Set `advertise-addr`; see [clouds and VPNs](clouds.md).',
      ],
      [
        'The host is [at home](home.md), and cannot reach a member with a public address.',
        "Open that member's [TCP gossip port and its data port](install.md#open-the-ports) to all sources.",
      ],
      [
        'Hosts at home depend on a single public server, which has changed its address or is lost.',
        '[Move](cluster.md#move-a-host) or [replace](cluster.md#replace-the-only-server) it. Do not create a new cluster.',
      ],
      [
        'The connection from a host at home opens, but is lost within seconds (finding `address`).',
        "Lower the MTU of the host's interface, or turn on MSS clamping in the router.",
      ],
      ['Two hosts have the same name (finding `identity`).', 'Set another `node-name` on one of them.'],
      [
        'The host was reinstalled, so its key has changed (finding `identity`).',
        'Join with a token from `overlayd invite --replace HOST`, or for a worker `overlayd invite --replace HOST --worker`.',
      ],
      [
        'The host has the IP address of a removed host, which is [blocked](../reference/hosts.md#what-a-revocation-does) (findings `seed` and `identity`).',
        'On an administrator, run `overlayd identities forget HOST` with the name of the removed host.',
      ],
      [
        'The host is permanently gone, and stays listed as down (finding `peer`).',
        'Remove it with `overlayd peers rm HOST`.',
      ],
      [
        'The cluster is an open or keyring cluster, whose hosts join without tokens.',
        'See [open clusters and keyrings](../reference/open-clusters.md#start-the-service).',
      ],
    ],
  },
  {
    title: 'overlayd does not start',
    seen: 'The daemon exits at once, or commands say "cannot reach the daemon".',
    commands: [
      ['journalctl -u overlayd -n 20', 'the last lines give the error and its fix'],
      ['overlayd config check /etc/overlayd/overlayd.yaml', 'is the configuration valid?'],
      ['overlayd doctor', 'checks ports, permissions and files without a daemon'],
    ],
    causes: [
      [
        'A port is in use, often by Docker in swarm mode or by a second overlayd (finding `port`).',
        'Stop that program, or set `data-port` and `gossip-port` on all hosts.',
      ],
      [
        'The process lacks a capability or `/dev/net/tun` (findings `rights` and `tun`).',
        'Run it as root or as the service. If the device is missing, run `modprobe tun`.',
      ],
      [
        'The state directory is full or not writable (finding `state-dir`).',
        'Free disk space, or correct its owner.',
      ],
    ],
  },
];
