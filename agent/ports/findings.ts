/** What the doctor says of published ports. */
import { limited } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';
import type { Cause } from '../gateway/causes.ts';
import type { Obstacle } from './blocking-rules.ts';
import { portKey } from './mesh-ports.ts';
import type { MeshPort } from './mesh-ports.ts';
import type { Unpublished } from './unpublished.ts';

export interface PortsFacts {
  readonly unpublished: readonly Unpublished[];
  /** Why ports that are published are not reserved. */
  readonly unreserved: readonly string[];
  /** Networks with published ports whose gateway this host has stopped being. */
  readonly unlinked: readonly (Cause & { readonly network: string })[];
  readonly isForwarding: boolean;
  /** Why ports that all hosts open are not open here. */
  readonly unopened: readonly string[];
  /** Ports that all hosts open. */
  readonly mesh: readonly MeshPort[];
  /** Networks with such ports, which this host cannot read. */
  readonly unread: readonly { readonly name: string; readonly encrypted: boolean }[];
  /** What keeps clients from a port. */
  readonly obstacles: readonly (Obstacle & { readonly port: string })[];
}

const check = 'published-ports';

export function portsFindings(facts: PortsFacts): Finding[] {
  const { unpublished, unreserved, unopened, unlinked, isForwarding, mesh, unread, obstacles } = facts;
  return [
    ...limited(mesh.flatMap(conflictOf)),
    ...limited(mesh.flatMap(unservedOf)),
    ...limited(unread.map(unreadOf)),
    ...limited(obstacles.map(obstacleOf)),
    ...limited(
      unpublished.map(({ container, ports, why, cure }) => ({
        check,
        severity: 'warn',
        what: `published ports of container "${container}" are not open (${ports}): ${why}`,
        cure,
      })),
    ),
    ...limited(
      unreserved.map((why) => ({
        check,
        severity: 'warn',
        what: `a published port is not reserved, and clients on 127.0.0.1 do not reach its container: ${why}`,
        cure: 'Stop what uses the port ("ss -lnp" names it); overlayd takes it within seconds.',
      })),
    ),
    ...limited(
      unopened.map((why) => ({
        check,
        severity: 'warn',
        what: `a port that all hosts open is not open on this one: ${why}`,
        cure: 'Stop what uses the port ("ss -lnp" names it), or start overlayd with --ingress off.',
      })),
    ),
    ...limited(
      unlinked.map(({ network, why, cure }) => ({
        check,
        severity: 'warn',
        what: `published ports of network "${network}" do not lead to their containers: ${why}`,
        cure,
      })),
    ),
    ...(isForwarding
      ? []
      : [
          {
            check,
            severity: 'info',
            what: "published ports work, but containers see this host's address instead of their clients': it does not forward packets",
            cure: '"sysctl -w net.ipv4.ip_forward=1", as Docker does by default.',
          } as const,
        ]),
  ];
}

function conflictOf({ protocol, hostPort, network, rivals }: MeshPort): Finding[] {
  return Array.from(rivals, (rival) => ({
    check,
    severity: 'warn',
    what: `conflict: port ${portKey(protocol, hostPort)} is published on the networks "${network.name}" and "${rival}", and leads to the older one, "${network.name}"`,
    cure: `Publish the containers of "${rival}" by another port.`,
  }));
}

function unservedOf({ protocol, hostPort, network, members }: MeshPort): Finding[] {
  if ([...members.values()].some(({ isServing }) => isServing)) return [];
  const why = members.size === 0 ? 'none runs' : 'none is healthy';
  return [
    {
      check,
      severity: 'warn',
      what: `port ${portKey(protocol, hostPort)} refuses clients: of the containers of network "${network.name}" that serve it, ${why}`,
      cure: 'Start them, or close the port with "overlayd services unpublish".',
    },
  ];
}

function unreadOf({ name, encrypted }: PortsFacts['unread'][number]): Finding {
  return {
    check,
    severity: 'warn',
    what: `published ports of network "${name}" do not answer on this host: ${encrypted ? 'it has no keys for an encrypted network' : 'it reads too many networks'}`,
    cure: encrypted
      ? 'Start overlayd with --keyring and one worker, or with --ingress off.'
      : 'Remove networks that nobody needs, or start overlayd with --ingress off.',
  };
}

function obstacleOf({ port, rule, isForSome }: PortsFacts['obstacles'][number]): Finding {
  return {
    check,
    severity: isForSome ? 'info' : 'warn',
    what: `the firewall of this host keeps ${isForSome ? 'some clients' : 'others'} from the published port ${port}: ${rule}`,
    cure: 'Delete the rule with "iptables -D …", if it is not meant to.',
  };
}
