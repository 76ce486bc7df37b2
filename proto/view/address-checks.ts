/**
 * Checks which local MACs really have a floating address, by ARP or neighbour solicitation.
 *
 * A machine announces an address that it takes, but not one that it drops. After a VRRP split, the last
 * announcement is the backup's, and the master has no reason to announce again. Each host therefore probes
 * its own MACs in two cases:
 *
 *   - The MAC has the claim on the address. It loses the claim after three unanswered probes.
 *   - The MAC had or wanted the address before, and no live host claims it now. A reply claims the address
 *     again.
 *
 * A MAC is never probed for an address that another MAC claims, because its reply would move the address back
 * and forth. An address that is assigned to an endpoint is not checked at all. No probe leaves this host.
 */
import { ENDPOINT_IPS_MAX } from '../state/values/endpoint.ts';

export interface LocalAddress {
  readonly vni: number;
  readonly mac: number;
  readonly ip: string;
}

/**
 * The claim on an address, as seen from one local MAC: that MAC's `own`, a `rival` one, `none`, or an
 * `assigned` address.
 */
export type ClaimState = 'own' | 'rival' | 'none' | 'assigned';

/** `probe`: ask the MAC for the address. `unanswered`: the MAC has the claim, but no longer the address. */
export interface CheckEvent extends LocalAddress {
  readonly type: 'probe' | 'unanswered';
}

interface Check {
  readonly address: LocalAddress;
  state: ClaimState;
  /** The number of rounds since the last reply or the last change of `state`. */
  rounds: number;
  /**
   * The MAC has replied since it last claimed the address, and since the address was last without a claim.
   */
  isConfirmed: boolean;
}

const ROUND_MS = 1_000;
/** With more addresses than this, they take turns, and each is checked less often. */
const CHECKS_PER_ROUND = 256;
const PROBE_AFTER_ROUNDS = 2;
const PROBES = 3;
/** An address without a claim is forgotten after ten minutes. */
const SEARCH_ROUNDS = 600;
/** A MAC's own claims, and as many former ones. */
export const CHECKS_PER_MAC = 2 * ENDPOINT_IPS_MAX;

export class AddressChecks {
  readonly #stateOf: (address: LocalAddress) => ClaimState;
  /** By VNI and MAC, and then by IP address. The oldest address is first. */
  readonly #byMac = new Map<string, Map<string, Check>>();
  /** All checks, in the order of their next turn. */
  readonly #turns = new Set<Check>();
  #nextRoundMs = Infinity;

  constructor(stateOf: (address: LocalAddress) => ClaimState) {
    this.#stateOf = stateOf;
  }

  /** Call when the MACs can reply. Before that, addresses are only collected. */
  start(now: number): void {
    this.#nextRoundMs = now + ROUND_MS;
  }

  /** Starts the check of an address, or starts it again. */
  add(address: LocalAddress): void {
    this.delete(address);
    const checks = this.#byMac.getOrInsertComputed(keyOf(address), () => new Map<string, Check>());
    if (checks.size >= CHECKS_PER_MAC) {
      const former = [...checks.values()].find((check) => this.#stateOf(check.address) !== 'own');
      if (former !== undefined) this.delete(former.address);
    }
    const check: Check = { address, state: 'own', rounds: 0, isConfirmed: false };
    checks.set(address.ip, check);
    this.#turns.add(check);
  }

  delete(address: LocalAddress): void {
    const checks = this.#byMac.get(keyOf(address));
    const check = checks?.get(address.ip);
    if (checks === undefined || check === undefined) return;
    this.#turns.delete(check);
    checks.delete(address.ip);
    if (checks.size === 0) this.#byMac.delete(keyOf(address));
  }

  has(address: LocalAddress): boolean {
    return this.#byMac.get(keyOf(address))?.has(address.ip) === true;
  }

  /** The addresses for which a MAC is checked. */
  ipsOf(vni: number, mac: number): string[] {
    return [...(this.#byMac.get(keyOf({ vni, mac }))?.keys() ?? [])];
  }

  /** Returns true if this is the first reply that confirms the MAC as the address's holder. */
  handleReply(address: LocalAddress): boolean {
    const check = this.#byMac.get(keyOf(address))?.get(address.ip);
    if (check === undefined) return false;
    const isFirst = !check.isConfirmed;
    check.rounds = 0;
    check.isConfirmed = true;
    return isFirst;
  }

  nextDeadline(): number {
    return this.#turns.size === 0 ? Infinity : this.#nextRoundMs;
  }

  /**
   * Runs a round if one is due. Time is counted in rounds, so that a paused host takes no address away when
   * it resumes.
   */
  handleDeadline(now: number): CheckEvent[] {
    if (now < this.#nextRoundMs) return [];
    this.#nextRoundMs = now + ROUND_MS;
    const events: CheckEvent[] = [];
    let left = Math.min(this.#turns.size, CHECKS_PER_ROUND);
    for (const check of this.#turns) {
      if (left-- === 0) break;
      this.#turns.delete(check);
      this.#turns.add(check);
      const type = this.#advance(check);
      if (type !== undefined) events.push({ type, ...check.address });
    }
    return events;
  }

  #advance(check: Check): CheckEvent['type'] | undefined {
    const state = this.#stateOf(check.address);
    const rounds = (check.rounds = state === check.state ? check.rounds + 1 : 1);
    check.state = state;
    if (state === 'own') {
      if (rounds < PROBE_AFTER_ROUNDS) return undefined;
      return rounds < PROBE_AFTER_ROUNDS + PROBES ? 'probe' : 'unanswered';
    }
    check.isConfirmed = false;
    if (state === 'rival') return undefined;
    if (state === 'none' && rounds <= SEARCH_ROUNDS)
      return (rounds - 1) % PROBE_AFTER_ROUNDS === 0 ? 'probe' : undefined;
    this.delete(check.address);
    return undefined;
  }
}

function keyOf({ vni, mac }: Omit<LocalAddress, 'ip'>): string {
  return `${vni} ${mac}`;
}
