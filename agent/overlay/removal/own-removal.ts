/**
 * Finds out whether the cluster has removed this ephemeral host.
 *
 * The evidence is a revocation, or a refusal over an authenticated stream that reports one. A notice over
 * gossip is not enough, because the host gives up its key and its address ranges.
 *
 * A member that does not know this host at all has either missed its admission, or dropped its revocation at
 * a checkpoint. This host then presents its token, because the issuers can tell the two apart.
 */
import { Backoff } from '../../../proto/backoff.ts';
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';

type Node = Pick<EnrolmentNode, 'disputes' | 'joining' | 'join' | 'stopJoining'>;

// Until 0.10.0: the refusal of 0.8.0 does not say whether an operator has removed this host.
/** After a refusal, the time for the revocation itself to arrive. */
const NOTICE_WAIT_MS = 3_000;

export class OwnRemoval {
  readonly #node: Node;
  readonly #state: Pick<State, 'revocations'>;
  readonly #attempts = new Backoff(5_000, 60_000);
  #isPresenting = false;
  #refusedMs: number | undefined;

  constructor(node: Node, state: Pick<State, 'revocations'>) {
    this.#node = node;
    this.#state = state;
  }

  /** Call once a second. Returns true if this host was removed. `now` is monotonic milliseconds. */
  check(now: number, token: string): boolean {
    const node = this.#node;
    const reasons = [node.joining, ...node.disputes()].map((each) => each?.refusal?.reason);
    const { revocations } = this.#state;
    if (revocations.heldOfSelf() !== undefined) return true;
    if (reasons.includes('revoked')) this.#refusedMs ??= now;
    if (this.#refusedMs !== undefined)
      return revocations.ofSelf(now) !== undefined || now - this.#refusedMs >= NOTICE_WAIT_MS;
    const isUnknown = reasons.includes('not-member');
    const isRunning = node.joining !== undefined && node.joining.refusal === undefined;
    if (isUnknown && !isRunning && this.#attempts.take(now)) {
      this.#isPresenting = true;
      node.join(now, token);
    } else if (!isUnknown && this.#isPresenting) {
      this.#isPresenting = false;
      node.stopJoining();
    }
    return false;
  }
}
