/** The messages between the benchmark and the process of the simulated members. */

export const EVENTS = [
  'join',
  'first-container',
  'container',
  'restart',
  'return',
  'false-death',
  'removal',
] as const;
export type EventKind = (typeof EVENTS)[number];

export const WAIT_MS = 300_000;
export const NETWORK = 'blue';
/** The underlay addresses of the simulated members. */
export const CROWD_SUBNET = '10.78.0.0/16';

export type Request =
  /** Creates the cluster, which the daemon then joins. */
  | { readonly type: 'found' }
  /** Waits until the daemon has the members and records of the crowd, and has nothing left to gossip. */
  | { readonly type: 'converge' }
  /** Ends the set-up. The members start their own probes. */
  | { readonly type: 'begin' }
  /** Makes this many members ready for an event. */
  | { readonly type: 'prepare'; readonly kind: EventKind; readonly count: number }
  /** Lets an event happen to this many members at once. */
  | { readonly type: 'event'; readonly kind: EventKind; readonly count: number };

/** The response to each request. After a failure, the process exits instead. */
export interface CrowdStatus {
  readonly token: string;
  /** The names of the members that are up. */
  readonly up: readonly string[];
  /** The addresses of their containers. */
  readonly containerIps: readonly string[];
  /** How often the daemon has accused a member that was up. */
  readonly falseAccusations: number;
  /** The datagrams with state messages that the daemon has sent to members without containers. */
  readonly outsiderDatagrams: number;
}
