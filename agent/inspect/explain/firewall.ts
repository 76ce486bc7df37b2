/**
 * Adds to a hop what this host's firewall does with a packet that passes its kernel, and with the reply. The
 * doctor's tracer evaluates the rules (agent/overlay/gateway/foreign), and crossings.ts describes the packet.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import {
  dnsAdvice,
  firewallName,
  forwardingAdvice,
  isStrict,
  listingCommand,
  openingAdvice,
} from '../../overlay/gateway/foreign/advice.ts';
import { ForeignChains, isOwnRule, replyTo } from '../../overlay/gateway/foreign/chains.ts';
import type { Blocker, Passage } from '../../overlay/gateway/foreign/chains.ts';
import type { Probe } from '../../overlay/gateway/foreign/probe.ts';
import type { Crossing } from './crossings.ts';
import { TEXT_MAX } from './schemas.ts';
import type { Cause, HopResult, Leg } from './schemas.ts';

type Firewall = NonNullable<Leg['firewall']>;

/** The first packet of a crossing, or its reply. */
interface Trace {
  readonly crossing: Crossing;
  readonly passage: Passage;
  readonly probe: Probe;
}

export const UNCHECKED: Firewall = { verdict: 'unknown' };

const REPLY_PASSAGES = { forward: 'forward', input: 'output', output: 'input' } as const;
/** Stands for the client's port, to which the reply goes. It is in the dynamic range of every system. */
const CLIENT_PORT = 50_000;

/**
 * A hop that has a cause keeps it, so a denial by policy stays one whatever the firewall does. `crossingsOf`
 * returns an empty list if the packet's way through the kernel is unknown.
 */
export function withFirewall(result: HopResult, crossingsOf: () => readonly Crossing[]): HopResult {
  const { from, to, leg } = result;
  if (leg.cause !== undefined) return result;

  const { firewall, cause } = judgeIfReadable(leg.host, crossingsOf);
  if (cause === undefined) return { ...result, leg: { ...leg, firewall } };

  const { host, network } = leg;
  const location = { host, ...(network !== undefined && { network }) };
  return { from, to, leg: { ...location, outcome: 'dropped', ...cause, firewall } };
}

interface Judgement {
  readonly firewall: Firewall;
  readonly cause?: Cause;
}

function judgeIfReadable(host: string, crossingsOf: () => readonly Crossing[]): Judgement {
  try {
    return judge(host, crossingsOf());
  } catch (error) {
    if (error instanceof OverlaydError) return { firewall: UNCHECKED };
    throw error;
  }
}

function judge(host: string, crossings: readonly Crossing[]): Judgement {
  if (crossings.length === 0) return { firewall: UNCHECKED };
  const chains = { 4: new ForeignChains(4), 6: new ForeignChains(6) };

  // Another program's DNAT rule, as for a port of Docker's bridge, sends the packet through other chains.
  const mayTurnOff = ({ natHook, packet }: Crossing): boolean =>
    natHook !== undefined && chains[packet.family].mayTranslate(natHook, packet);
  if (crossings.some(mayTurnOff)) return { firewall: UNCHECKED };

  const traces = crossings.flatMap(tracesOf);
  for (const trace of traces) {
    const { passage, probe } = trace;
    const blocker = chains[probe.family].blockerOf(passage, probe);
    if (blocker === undefined) continue;
    const cause = causeOf(host, chains[probe.family], trace, blocker);
    return { firewall: { verdict: 'deny', name: firewallName(blocker) }, cause };
  }

  for (const { passage, probe } of traces) {
    const suspect = chains[probe.family].suspectOf(passage, withClientPort(probe));
    if (suspect !== undefined) return { firewall: { verdict: 'unknown', name: firewallName(suspect) } };
  }
  const isComplete = traces.every(({ probe }) => chains[probe.family].isComplete);
  return { firewall: isComplete ? { verdict: 'allow' } : UNCHECKED };
}

/** Without a port, a rule for any one port would cast doubt on every reply. */
function withClientPort(probe: Probe): Probe {
  if (probe.connection?.isReply !== true) return probe;
  const destinationPort = CLIENT_PORT;
  const { beforeDnat, beforeMeshTable } = probe;
  return {
    ...probe,
    destinationPort,
    beforeDnat: { ...beforeDnat, destinationPort },
    ...(beforeMeshTable !== undefined && { beforeMeshTable: { ...beforeMeshTable, destinationPort } }),
  };
}

function tracesOf(crossing: Crossing): Trace[] {
  const { passage, packet, reply } = crossing;
  return [
    { crossing, passage, probe: packet },
    { crossing, passage: REPLY_PASSAGES[passage], probe: { ...replyTo(packet), ...reply } },
  ];
}

function causeOf(host: string, chains: ForeignChains, trace: Trace, blocker: Blocker): Cause {
  const cause = 'firewall';
  if (isOwnRule(blocker)) {
    const detail = `On ${host}, overlayd's own rules keep containers from the ports of the cluster, and from unpublished ports on bridges.`;
    return { cause, detail };
  }

  const what = trace.probe.connection?.isReply === true ? 'the replies' : 'the packet';
  const detail = `On ${host}, ${firewallName(blocker)} drops ${what}.`;

  const advice = adviceFor(chains, trace, blocker);
  const fix = `On ${host}: ${advice}`;
  // Longer texts are cut, which would break a command.
  if (advice !== undefined && fix.length <= TEXT_MAX) return { cause, detail, fix };

  const allow = `If that is not intended, allow the connection on ${host} ("${listingCommand(blocker)}" lists the rules).`;
  const doctor = 'If the firewall blocks all containers, "overlayd doctor" there prints the commands.';
  return { cause, detail, fix: trace.passage === 'forward' ? `${allow} ${doctor}` : allow };
}

/** Undefined if the known commands would open more than the user is likely to want. */
function adviceFor(chains: ForeignChains, trace: Trace, blocker: Blocker): string | undefined {
  const { crossing, passage, probe } = trace;
  const { family, from, to = '', protocol, connection } = probe;

  if (crossing.opening === 'dns') return passage === 'input' ? dnsAdvice(blocker) : undefined;
  if (isStrict(blocker)) return undefined;
  if (crossing.opening !== undefined && passage === 'input') return openingAdvice(blocker, crossing.opening);
  if (passage !== 'forward') return undefined;

  const anyPacket = { family, from, to, protocol, ...(connection !== undefined && { connection }) };
  return chains.blockerOf(passage, anyPacket) === undefined ? undefined : forwardingAdvice(blocker);
}
