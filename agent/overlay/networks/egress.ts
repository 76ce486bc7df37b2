/**
 * Records for which networks, and in which address families, this host provides outbound access. The gateway
 * (agent/overlay/gateway) writes the table after each sync, so its readers need not depend on the gateway.
 */
import { Signal } from '../../platform/base/signal.ts';

interface Entry {
  /** The ID of the network. */
  readonly id: string;
  readonly family: 4 | 6;
}

export class EgressTable {
  readonly changed = new Signal();
  #entries: Readonly<Record<'working' | 'expected', readonly Entry[]>> = { working: [], expected: [] };

  /** The address families in which outbound access works at the moment. */
  working(network: string): (4 | 6)[] {
    return familiesOf(this.#entries.working, network);
  }

  /**
   * The address families in which a starting container gets its default route and published ports. They include those that
   * have failed temporarily, because a runtime sets up a container only once.
   */
  expected(network: string): (4 | 6)[] {
    return familiesOf(this.#entries.expected, network);
  }

  set(working: readonly Entry[], expected: readonly Entry[]): void {
    const before = JSON.stringify(this.#entries);
    this.#entries = { working, expected };
    if (JSON.stringify(this.#entries) !== before) this.changed.emit();
  }
}

function familiesOf(entries: readonly Entry[], network: string): (4 | 6)[] {
  return entries.flatMap(({ id, family }) => (id === network ? family : []));
}
