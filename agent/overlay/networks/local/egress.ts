/**
 * Records for which networks, and in which address families, this host provides outbound access. The gateway
 * (agent/overlay/gateway) writes the table after each sync, so its readers need not depend on the gateway.
 */
import { cidrContains } from '../../../../proto/prefix.ts';
import { Signal } from '../../../platform/base/signal.ts';

interface Entry {
  /** The ID of the network. */
  readonly id: string;
  readonly family: 4 | 6;
}

/** A prefix of a network whose packets this host's kernel would not send to the host link. */
export interface Unrouted {
  /** The ID of the network. */
  readonly id: string;
  readonly cidr: string;
}

export class EgressTable {
  readonly changed = new Signal();
  #entries: Readonly<Record<'working' | 'expected', readonly Entry[]>> = { working: [], expected: [] };
  #unrouted: readonly Unrouted[] = [];

  /** The address families in which outbound access works at the moment. */
  working(network: string): (4 | 6)[] {
    return familiesOf(this.#entries.working, network);
  }

  /**
   * The address families in which a starting container gets its default route and published ports. They
   * include those that have failed temporarily, because a runtime sets up a container only once.
   */
  expected(network: string): (4 | 6)[] {
    return familiesOf(this.#entries.expected, network);
  }

  /** Whether this host's packets to a container's address would reach another machine or network, or none. */
  isUnrouted(network: string, ip: string): boolean {
    return this.#unrouted.some(({ id, cidr }) => id === network && cidrContains(cidr, ip));
  }

  set(working: readonly Entry[], expected: readonly Entry[], unrouted: readonly Unrouted[] = []): void {
    const before = JSON.stringify([this.#entries, this.#unrouted]);
    this.#entries = { working, expected };
    this.#unrouted = unrouted;
    if (JSON.stringify([this.#entries, this.#unrouted]) !== before) this.changed.emit();
  }
}

function familiesOf(entries: readonly Entry[], network: string): (4 | 6)[] {
  return entries.flatMap(({ id, family }) => (id === network ? family : []));
}
