/**
 * Tracks the endpoints of networks that this host is not attached to. The host needs them to route packets
 * from its own networks, and to forward connections to mesh ports. Each such network has an index in the data
 * path and an interest record, but no interface.
 */
import type { StateNode } from '../../../../proto/state/interface.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { encodeInterest, interestKey } from '../../../../proto/state/values/interest.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import type { IndexPool } from './index-pool.ts';
import type { NetworkDefinition } from '../interface.ts';

export interface PassiveNetwork {
  /** The network's index in the data path. */
  readonly index: number;
  /** When this host subscribed to the network's records. */
  readonly sinceMs: number;
  readonly definition: Pick<NetworkDefinition, 'id' | 'name' | 'vni' | 'encrypted'>;
}

export class PassiveNetworks {
  readonly #indexes: IndexPool;
  readonly #state: Pick<StateNode, 'put' | 'delete'>;
  /** The tracked networks by VNI. */
  #networks = new Map<number, PassiveNetwork>();

  constructor(indexes: IndexPool, state: Pick<StateNode, 'put' | 'delete'>) {
    this.#indexes = indexes;
    this.#state = state;
  }

  list(): readonly PassiveNetwork[] {
    return [...this.#networks.values()];
  }

  tracksExactly(wanted: readonly PassiveNetwork['definition'][]): boolean {
    const isKnown = ({ id, vni, encrypted }: PassiveNetwork['definition']): boolean => {
      const known = this.#networks.get(vni)?.definition;
      return known?.id === id && known.encrypted === encrypted;
    };
    return wanted.length === this.#networks.size && wanted.every(isKnown);
  }

  /**
   * Hands over the index of a network that this host joins, so that traffic is not interrupted. Undefined if
   * the network was not tracked.
   */
  handOver(vni: number): number | undefined {
    const index = this.#networks.get(vni)?.index;
    this.#networks.delete(vni);
    return index;
  }

  /** Takes over a network that this host has left. `follow` decides whether it stays tracked. */
  takeOver(network: PassiveNetwork): void {
    this.#networks.set(network.definition.vni, network);
  }

  /**
   * Tracks exactly these networks. Returns those that were dropped: pass them to `withdraw` once the data
   * path has removed them.
   */
  follow(wanted: readonly PassiveNetwork['definition'][]): readonly PassiveNetwork[] {
    const before = this.#networks;
    this.#networks = new Map();
    for (const definition of wanted) {
      const { vni } = definition;
      const now = monotonicMs();
      const { index = this.#indexes.take(now), sinceMs = now } = before.get(vni) ?? {};
      if (index !== undefined) this.#networks.set(vni, { index, sinceMs, definition });
    }
    this.announce();
    return [...before.values()].filter(({ definition }) => !this.#networks.has(definition.vni));
  }

  withdraw(left: readonly PassiveNetwork[]): void {
    for (const { index, definition } of left) {
      this.#indexes.free(monotonicMs(), index);
      this.#state.delete(monotonicMs(), 0, TABLE.interest, interestKey(definition.vni));
    }
  }

  announce(): void {
    for (const { definition } of this.#networks.values()) {
      const { id, vni } = definition;
      const interest = encodeInterest({ id, isReading: true, isAttached: false, endpoints: 0, names: [] });
      this.#state.put(monotonicMs(), 0, TABLE.interest, interestKey(vni), interest);
    }
  }
}
