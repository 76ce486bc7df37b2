/**
 * Traces a simulated packet through firewall chains, to find the verdicts that a chain may reach.
 *
 * If a rule's conditions cannot be evaluated, both outcomes are traced. So an unknown kind of rule can hide a
 * problem, but never causes a false alarm.
 */

/** The fields of a packet that NAT changes. */
export interface Header {
  readonly source?: string;
  readonly destination?: string;
  readonly destinationPort?: number;
  /** The destination is an address of this host, and not the unicast address of another machine. */
  readonly isToHost?: boolean;
}

/**
 * A packet that this host forwards, receives or sends, as the filter tables see it. A field that is left out
 * can have any value.
 */
export interface Probe extends Header {
  readonly family: 4 | 6;
  /** Names of the incoming and the outgoing interface. */
  readonly from: string;
  readonly to?: string;
  /** The kind of the outgoing interface, such as `bridge`. */
  readonly toKind?: string;
  readonly protocol: number;
  /** What the chains that precede DNAT see. */
  readonly beforeDnat?: Header;
  /** For a mesh port: what the chains that follow DNAT and precede mesh-table.ts see. */
  readonly beforeMeshTable?: Header;
  readonly connection?: {
    readonly isReply: boolean;
    /** True for a connection to a published port, false for an outbound connection. */
    readonly isDnat: boolean;
    /** The destination port before DNAT. */
    readonly originalPort?: number;
  };
}

export type Match = 'yes' | 'no' | 'maybe';

/** `translate` is DNAT. The verdict is `unknown` if a program or an unreadable map chooses it. */
export type Verdict = 'accept' | 'drop' | 'translate' | 'unknown';

export type Action = Verdict | 'return' | { readonly chain: string; readonly isGoto: boolean };

/** A rule that matches the packet, or may match it. */
export interface Step {
  readonly isCertain: boolean;
  readonly action: Action;
}

interface Outcome {
  readonly mayMatch: boolean;
  readonly mayReturn: boolean;
}

/** A base chain with the chains that it calls, as they apply to one packet. */
export interface Ruleset {
  readonly start: string;
  readonly dropsByDefault: boolean;
  readonly stepsOf: (chain: string) => Iterable<Step>;
}

/** The verdicts of iptables' target extensions. The other targets continue with the next rule. */
export const TARGET_VERDICTS: Readonly<Record<string, Verdict>> = {
  REJECT: 'drop',
  NFQUEUE: 'unknown',
  DNAT: 'translate',
  REDIRECT: 'translate',
};

/** Whether the base chain can end with one of these verdicts, or with an unknown one. */
export function mayEndWith(
  verdicts: readonly Verdict[],
  { start, dropsByDefault, stepsOf }: Ruleset,
): boolean {
  const outcomes = new Map<string, Outcome>();
  const follow = (action: Action): Outcome => {
    if (action === 'return') return { mayMatch: false, mayReturn: true };
    if (typeof action === 'string')
      return { mayMatch: action === 'unknown' || verdicts.includes(action), mayReturn: false };
    const outcome = outcomes.get(action.chain) ?? walk(action.chain);
    outcomes.set(action.chain, outcome);
    return outcome;
  };
  const walk = (chain: string): Outcome => {
    let mayReturn = false;
    for (const { isCertain, action } of stepsOf(chain)) {
      const outcome = follow(action);
      if (outcome.mayMatch) return outcome;
      const comesBack = typeof action === 'object' && !action.isGoto && outcome.mayReturn;
      if (comesBack) continue;
      mayReturn ||= outcome.mayReturn;
      if (isCertain) return { mayMatch: false, mayReturn };
    }
    return { mayMatch: false, mayReturn: true };
  };
  const { mayMatch, mayReturn } = walk(start);
  return mayMatch || (mayReturn && verdicts.includes(dropsByDefault ? 'drop' : 'accept'));
}

/** Offsets and bits of struct xt_conntrack_mtinfo2 and 3. */
const CONNTRACK = { flags: 146, inverted: 148, states: 150, byState: 1 } as const;
const STATE = { established: 0x02, new: 0x08, snat: 0x40, dnat: 0x80 } as const;

/**
 * Evaluates an iptables match extension (`-m NAME`). nf_tables and legacy iptables store it in the same form.
 */
export function matchExtension(name: string, revision: number, data: Uint8Array, probe: Probe): Match {
  if (name === 'comment') return 'yes';
  // No probe has an IPv6 routing header.
  if (name === 'rt') return 'no';
  const { connection, destinationPort } = probe;
  const field = (at: number): number => data[at]! | (data[at + 1]! << 8);
  if (destinationPort !== undefined && ['tcp', 'udp', 'multiport'].includes(name))
    return name === 'multiport'
      ? matchPortList(revision, data, field, destinationPort)
      : matchPortRange(name === 'tcp', data, field, destinationPort);
  if (name === 'addrtype' && revision === 1) return matchAddressType(field, probe);
  if (name !== 'conntrack' || revision < 2 || connection === undefined) return 'maybe';
  if (field(CONNTRACK.flags) % 0x2000 !== CONNTRACK.byState) return 'maybe';
  const nat = connection.isDnat ? STATE.dnat : connection.isReply ? STATE.snat : 0;
  const state = (connection.isReply ? STATE.established : STATE.new) | nat;
  const isInverted = (field(CONNTRACK.inverted) & CONNTRACK.byState) !== 0;
  return ((field(CONNTRACK.states) & state) !== 0) !== isInverted ? 'yes' : 'no';
}

type Field = (at: number) => number;

/** Offsets and bits of struct xt_addrtype_info_v1. */
const ADDRTYPE = {
  source: 0,
  destination: 2,
  flags: 4,
  invertsSource: 1,
  invertsDestination: 2,
  unicast: 2,
  local: 4,
} as const;

function matchAddressType(field: Field, { from, isToHost }: Probe): Match {
  const flags = field(ADDRTYPE.flags);
  // A packet that arrives on an interface has the unicast address of another machine as its source.
  const isSourceOnly = field(ADDRTYPE.destination) === 0 && (flags & ~ADDRTYPE.invertsSource) === 0;
  if (isSourceOnly && from !== '' && from !== 'lo')
    return ((field(ADDRTYPE.source) & ADDRTYPE.unicast) !== 0) === (flags === 0) ? 'yes' : 'no';

  const hasMore = field(ADDRTYPE.source) !== 0 || (flags & ~ADDRTYPE.invertsDestination) !== 0;
  if (isToHost === undefined || hasMore) return 'maybe';

  const isListed = (field(ADDRTYPE.destination) & (isToHost ? ADDRTYPE.local : ADDRTYPE.unicast)) !== 0;
  return isListed === (flags === 0) ? 'yes' : 'no';
}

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
