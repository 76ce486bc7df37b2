/** The findings of `overlayd doctor` about published ports. */
import { CAUSE, CUT_OFF } from '../../../platform/base/findings/causes.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { setting } from '../../../platform/base/setting.ts';
import { quoted } from '../../../platform/base/shell.ts';
import type { Cause } from '../../gateway/causes.ts';
import type { ForwardedPort } from '../../gateway/foreign/advice.ts';
import { MOVE_DEFAULT } from '../../gateway/overruled.ts';
import { parseRule } from '../../gateway/saved-rules.ts';
import { exceptionFor } from './blocking-rules.ts';
import type { BlockingRule } from './blocking-rules.ts';
import { causeOf } from '../closed-ports.ts';
import type { groupClosed } from '../closed-ports.ts';
import { portKey } from '../mesh-ports.ts';
import type { MeshPort } from '../mesh-ports.ts';
import { unpublishLine } from '../port-holder.ts';
import type { Unpublished } from './unpublished.ts';

export interface PortsFacts {
  readonly unpublished: readonly Unpublished[];
  /** For each published port that overlayd could not bind, the reason. */
  readonly unreserved: readonly string[];
  /** Networks that have published ports, although this host is not their gateway. */
  readonly unlinked: readonly (Cause & { readonly network: string })[];
  readonly isForwarding: boolean;
  /** For each mesh port that overlayd could not bind on this host, the reason. */
  readonly unopened: readonly string[];
  /** The mesh ports that this host does not open. */
  readonly closed: ReturnType<typeof groupClosed>;
  readonly mesh: readonly MeshPort[];
  /** Mesh networks whose endpoint records this host cannot read. */
  readonly unread: readonly {
    readonly name: string;
    readonly encrypted: boolean;
    /** The ID of another network that has the same VNI on this host. */
    readonly rival?: string | undefined;
    /** The ID of another network with the same VNI, which this host tracks as its egress host. */
    readonly servedRival?: string | undefined;
  }[];
  /** The user's firewall rules that block a published port. */
  readonly blockingRules: readonly (BlockingRule & { readonly port: ForwardedPort })[];
}

const check = 'published-ports';

export function portsFindings(facts: PortsFacts): Finding[] {
  const { unpublished, unreserved, unopened, unlinked, isForwarding, mesh, unread, blockingRules } = facts;
  return [
    ...limited(mesh.flatMap(conflictFindings)),
    ...limited(mesh.flatMap(noBackendFindings)),
    ...facts.closed.flatMap(closedFindings),
    ...limited(unread.map(unreadFinding)),
    ...limited(blockingRules.map(blockingRuleFinding)),
    ...limited(
      unpublished.map(({ container, ports, why, fix }) => ({
        check,
        severity: 'warn',
        what: `published ports of container "${container}" are not open (${ports}): ${why}`,
        cure: fix,
      })),
    ),
    ...limited(
      unreserved.map((why) => ({
        check,
        severity: 'warn',
        what: `cannot bind a published port, so clients on 127.0.0.1 cannot reach its container: ${why}`,
        cure: 'Stop the program that uses the port ("ss -lnp" shows it). overlayd then binds it within seconds.',
      })),
    ),
    ...limited(
      unopened.map((why) => ({
        check,
        severity: 'warn',
        what: `cannot open a mesh port on this host: ${why}`,
        cure: 'If a program uses the port ("ss -anp" shows it), stop it. To leave the port closed, list the other mesh ports in the option ingress-ports.',
      })),
    ),
    ...limited(
      unlinked.map(({ network, why, fix }) => ({
        check,
        severity: 'warn',
        what: `published ports of network "${network}" do not reach their containers: ${why}`,
        cure: fix,
      })),
    ),
    ...(isForwarding
      ? []
      : [
          {
            check,
            severity: 'info',
            what: "IP forwarding is off, so ports that Podman publishes do not work, and behind other published ports containers see this host's address instead of their clients'",
            cure: 'Set net.ipv4.ip_forward=1 as the finding "host-link" describes.',
          } as const,
        ]),
  ];
}

/** Omits the ports that have failed, which `unopened` reports, and those that `--ingress off` closes. */
function closedFindings({ closure, ranges }: PortsFacts['closed'][number]): Finding[] {
  if (closure.reason === 'failed' || closure.reason === 'ingress-off') return [];
  const finding = (severity: Finding['severity'], ports: readonly string[]): Finding => {
    const { why, fix } = causeOf(closure, ports);
    return {
      check,
      severity,
      what: `mesh port ${listed(ports)} is not open on this host: ${why}`,
      cure: fix,
    };
  };
  if (closure.reason === 'excluded') return [finding('info', ranges)];
  return limited(ranges.map((range) => finding('warn', [range])));
}

function conflictFindings({ protocol, hostPort, network, conflicts }: MeshPort): Finding[] {
  return Array.from(conflicts, (conflict) => ({
    check,
    severity: 'warn',
    what: `conflict: port ${portKey(protocol, hostPort)} is published on the networks "${network.name}" and "${conflict}", and is forwarded to the older one, "${network.name}"`,
    cure: `Publish the containers of "${conflict}" on another port.`,
  }));
}

function noBackendFindings({ protocol, hostPort, network, backends }: MeshPort): Finding[] {
  if ([...backends.values()].some(({ isServing }) => isServing)) return [];
  if (backends.size > 0 && [...backends.values()].every(({ isStarting }) => isStarting)) {
    const what = `the backends of port ${portKey(protocol, hostPort)} on network "${network.name}" await their first health check`;
    return [{ check, severity: 'info', what }];
  }

  const why = backends.size === 0 ? 'is running' : 'is healthy';
  const service = network.services.find((each) => each.protocol === protocol && each.hostPort === hostPort);
  const close = unpublishLine(network.name, { name: service?.name ?? 'NAME', protocol, hostPort });
  const containers = service === undefined ? 'the containers' : `the containers named "${service.name}"`;
  return [
    {
      check,
      severity: 'warn',
      what: `port ${portKey(protocol, hostPort)} refuses clients: none of its backends on network "${network.name}" ${why}`,
      ...(backends.size === 0
        ? {
            cure: `Start ${containers}, and overlayd on their hosts. If the port is no longer needed, close it with ${close}.`,
            // This host forgets the containers of a host that stays down.
            possibleCauses: [...CUT_OFF, CAUSE.anyHostDown],
          }
        : { cure: '"overlayd services" shows the state and the host of each backend.' }),
    },
  ];
}

function unreadFinding({ name, encrypted, rival, servedRival }: PortsFacts['unread'][number]): Finding {
  const closed = `mesh ports of network "${name}" are not open on this host`;
  if (rival !== undefined)
    return {
      check,
      severity: 'warn',
      what: `${closed}: it still uses the conflicting network ${rival}`,
      cure: 'Stop the containers of that network on this host, and detach its TAP if it has one.',
    };
  if (servedRival !== undefined)
    return {
      check,
      severity: 'warn',
      what: `${closed}: it is an egress host of the conflicting network ${servedRival}`,
      cure: 'Stop the containers of that network on all hosts, so that it can get another VNI.',
    };
  return {
    check,
    severity: 'warn',
    what: `${closed}: ${encrypted ? 'the network is encrypted, and this host cannot use encryption' : 'this host has reached its limit of networks'}`,
    cure: encrypted
      ? `Set ${setting('keyring')}, or set ${setting('ingress', 'off')}. Then restart overlayd.`
      : `Remove unused networks, or set ${setting('ingress', 'off')} and restart overlayd.`,
  };
}

function blockingRuleFinding({
  port,
  rule,
  number,
  isForSomeClients,
}: PortsFacts['blockingRules'][number]): Finding {
  const { matches } = parseRule(rule);
  const exception = `iptables -I ${rule.split(' ')[1]} ${number} ${exceptionFor(port)}`;
  // Deleting a rule that matches other ports too would open more than this one.
  const fix = `${matches} `.includes(` --dport ${port.port} `)
    ? `delete the rule, here and in the firewall's configuration: iptables ${wordsOf(rule).with(0, '-D').map(quoted).join(' ')}`
    : `open only this port with "${exception}", and add that rule to the firewall's configuration.`;
  return {
    check,
    severity: isForSomeClients ? 'info' : 'warn',
    what: `a firewall rule of this host blocks ${isForSomeClients ? 'some' : 'external'} clients of the published port ${port.name}: ${rule}`,
    cure: `If that is not intended, ${fix}${/^-A \S+$/.test(matches) ? ` ${MOVE_DEFAULT}` : ''}`,
  };
}

/** `iptables-save` puts comments in double quotes, within which a shell would still expand them. */
function wordsOf(rule: string): string[] {
  const words = rule.matchAll(/"((?:[^"\\]|\\.)*)"|\S+/g);
  return Array.from(words, ([word, inner]) => inner?.replaceAll(/\\(.)/g, '$1') ?? word);
}
