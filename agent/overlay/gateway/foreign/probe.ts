/**
 * Traces a simulated packet through firewall chains, to find a chain that certainly drops it.
 *
 * If a rule's conditions cannot be evaluated, both outcomes are traced. So an unknown kind of rule can hide a
 * problem, but never causes a false alarm.
 */

/** A packet that this host forwards or receives. A field that is left out can have any value. */
export interface Probe {
  readonly family: 4 | 6;
  /** Names of the incoming and the outgoing interface. */
  readonly from: string;
  readonly to?: string;
  readonly protocol: number;
  readonly source?: string;
  readonly destination?: string;
  readonly destinationPort?: number;
  readonly connection?: {
    readonly isReply: boolean;
    /** True for a connection to a published port, false for an outbound connection. */
    readonly isDnat: boolean;
    /** The destination port before DNAT. */
    readonly originalPort?: number;
  };
}

export type Match = 'yes' | 'no' | 'maybe';

export type Action = 'accept' | 'drop' | 'return' | { readonly chain: string; readonly isGoto: boolean };

/** A rule that matches the packet, or may match it. */
export interface Step {
  readonly isCertain: boolean;
  readonly action: Action;
}

interface Outcome {
  readonly mayAccept: boolean;
  readonly mayReturn: boolean;
}

/** Whether the base chain `start` drops the packet in every case. */
export function isCertainlyDropped(
  start: string,
  dropsByDefault: boolean,
  stepsOf: (chain: string) => Iterable<Step>,
): boolean {
  const outcomes = new Map<string, Outcome>();
  const follow = (action: Action): Outcome => {
    if (typeof action === 'string') return { mayAccept: action === 'accept', mayReturn: action === 'return' };
    const outcome = outcomes.get(action.chain) ?? walk(action.chain);
    outcomes.set(action.chain, outcome);
    return outcome;
  };
  const walk = (chain: string): Outcome => {
    let mayReturn = false;
    for (const { isCertain, action } of stepsOf(chain)) {
      const outcome = follow(action);
      if (outcome.mayAccept) return outcome;
      const comesBack = typeof action === 'object' && !action.isGoto && outcome.mayReturn;
      if (comesBack) continue;
      mayReturn ||= outcome.mayReturn;
      if (isCertain) return { mayAccept: false, mayReturn };
    }
    return { mayAccept: false, mayReturn: true };
  };
  const { mayAccept, mayReturn } = walk(start);
  return !mayAccept && (dropsByDefault || !mayReturn);
}

/** Offsets and bits of struct xt_conntrack_mtinfo2 and 3. */
const CONNTRACK = { flags: 146, inverted: 148, states: 150, byState: 1 } as const;
const STATE = { established: 0x02, new: 0x08, snat: 0x40, dnat: 0x80 } as const;

/**
 * Evaluates an iptables match extension (`-m NAME`). nf_tables and legacy iptables store it in the same form.
 */
export function matchExtension(name: string, revision: number, data: Uint8Array, probe: Probe): Match {
  if (name === 'comment') return 'yes';
  const { connection, destinationPort } = probe;
  const field = (at: number): number => data[at]! | (data[at + 1]! << 8);
  if (destinationPort !== undefined && ['tcp', 'udp', 'multiport'].includes(name))
    return name === 'multiport'
      ? matchPortList(revision, data, field, destinationPort)
      : matchPortRange(name === 'tcp', data, field, destinationPort);
  if (name !== 'conntrack' || revision < 2 || connection === undefined) return 'maybe';
  if (field(CONNTRACK.flags) % 0x2000 !== CONNTRACK.byState) return 'maybe';
  const nat = connection.isDnat ? STATE.dnat : connection.isReply ? STATE.snat : 0;
  const state = (connection.isReply ? STATE.established : STATE.new) | nat;
  const isInverted = (field(CONNTRACK.inverted) & CONNTRACK.byState) !== 0;
  return ((field(CONNTRACK.states) & state) !== 0) !== isInverted ? 'yes' : 'no';
}

type Field = (at: number) => number;

/** Evaluates struct xt_tcp or struct xt_udp. The source port and TCP's flags and options are unknown. */
function matchPortRange(isTcp: boolean, data: Uint8Array, field: Field, port: number): Match {
  const inverted = data[isTcp ? 11 : 8]!;
  if ((port >= field(4) && port <= field(6)) === ((inverted & 2) !== 0)) return 'no';
  const hasMore = field(0) !== 0 || field(2) !== 0xffff || (inverted & ~2) !== 0 || (isTcp && field(8) !== 0);
  return hasMore ? 'maybe' : 'yes';
}

/** Offsets in struct xt_multiport_v1, and the kind of list that has destination ports. */
const MULTIPORT = { kind: 0, count: 1, ports: 2, startsRange: 32, inverted: 47, destinations: 1 } as const;

function matchPortList(revision: number, data: Uint8Array, field: Field, port: number): Match {
  if (revision !== 1 || data[MULTIPORT.kind] !== MULTIPORT.destinations) return 'maybe';
  let isListed = false;
  for (let i = 0; i < data[MULTIPORT.count]!; i++) {
    const first = field(MULTIPORT.ports + 2 * i);
    if (data[MULTIPORT.startsRange + i] !== 0) i++;
    isListed ||= port >= first && port <= field(MULTIPORT.ports + 2 * i);
  }
  return isListed === (data[MULTIPORT.inverted] === 0) ? 'yes' : 'no';
}
