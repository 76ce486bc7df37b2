/**
 * The output of `doctor` and `explain` after common mishaps, as a terminal of 100 columns has it. Each
 * command follows the prompt of its host, such as `h1# `. test/netns/inspect/troubleshooting.test.ts causes
 * each mishap, and compares the real output.
 */
import { DocumentedCommands } from '../docker/documented.ts';

export const TRANSCRIPTS = {
  misspeltName: `h1# overlayd explain web dv --port 5432
overlayd: there is no container or service "dv" (did you mean "db"?)
  overlayd knows only the running containers on its own networks, which "overlayd containers" lists.
  If it was started without a network of overlayd, run "docker network connect NETWORK CONTAINER" or
  "podman network connect NETWORK CONTAINER". In Compose, declare the network with "external: true".
  In Nomad, use the mode cni/NETWORK. A pod is named POD.NAMESPACE.pod.cluster.local, and is unknown
  if it uses the host's network. For a machine outside the cluster, or a host as the source, give
  its address.
  (OVL_EXPLAIN)`,

  takenPort: `h2# overlayd doctor
[warn]  published-ports: mesh port 8080/tcp is not open on this host: the port is used by another
        program
        To hand the port over, stop the program ("ss -lnp" shows it) and run
        "overlayd services claim 8080/tcp". To leave the port to the program, list the other mesh
        ports in the option ingress-ports.
overlayd: 0 errors, 1 warning`,

  blockedDataPort: new DocumentedCommands('docs/guides/troubleshooting.md', 'Start with the doctor').code(
    'console',
  ),

  deniedByPolicy: `h1# overlayd explain web db --port 5432
10.55.0.2 -> 10.55.0.3
  h1: sends the packet to h2, encrypted (network blue)
    web may send: web has no egress rules
  h2: drops the packet (network blue, counted as policy-in)
    db does not accept: no ingress rule of db matches
The packet does not arrive. The network policy of db does not allow the connection.
Fix: Add "web:5432" to --allow of db, and recreate the container. To keep it running, add the rule
for db to the file of "overlayd policy show blue" instead, and apply that.`,

  loopbackServer: `h1# overlayd explain web db --port 5432
10.55.0.2 -> 10.55.0.3
  h1: sends the packet to h2, encrypted (network blue)
  h2: delivers the packet to db (network blue)
The packet arrives. db listens on TCP port 5432 only at 127.0.0.1, not at 10.55.0.3.
Fix: Make the program listen on 0.0.0.0.`,

  narrowPath: `h1# overlayd doctor
[info]  path-mtu: the path to h2 carries packets of at most 1400 bytes, but the underlay interface
        here sends 1500
        Traffic still passes: TCP segments are made smaller, and other senders get ICMP errors. Set
        that MTU on the interface, or fix the path between the hosts.
overlayd: no problems found
If a connection fails, trace it with "overlayd explain FROM TO --port PORT".`,

  hostDown: `h1# overlayd explain web db --port 5432
10.55.0.2 -> 10.55.0.3
  h1: drops the packet (network blue, counted as no-session)
The packet does not arrive. h2 is down since 2027-01-05T16:12:01Z.
Fix: Start h2 and its overlayd service. If the host is permanently gone, remove it with
"overlayd peers rm h2".

h1# overlayd doctor
[warn]  peer: h2 (10.77.0.2) is down since 2027-01-05T16:12:01Z: it is stopped or cannot be reached
        Start h2 and its overlayd service. If the host is permanently gone, remove it with
        "overlayd peers rm h2". If it was reinstalled, keep this host in its cluster, and join h2
        with a token from "overlayd invite --replace h2" on an administrator.
overlayd: 0 errors, 1 warning`,
} as const;
