/**
 * Remembers that an operator has removed this host. An ephemeral host or a Kubernetes Node then does not join
 * again by itself, as it does after a removal by the keeper.
 *
 * The fact is stored, because the members drop old revocations at a checkpoint, and can then no longer say
 * who has removed a host. It holds for one key, so `leave --forget` ends it.
 */
import { z } from 'zod';
import type { EnrolmentNode, Refusal } from '../../../proto/enrolment/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { isOperators } from '../../../proto/state/trust/revocation.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { LastFailure } from '../../platform/base/last-failure.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

export interface OperatorRemovalOptions {
  readonly self: string;
  readonly keyHex: string;
  readonly isKubernetes: boolean;
  readonly node: Pick<EnrolmentNode, 'isEphemeral' | 'disputes' | 'joining' | 'stopJoining'>;
  readonly state: Pick<State, 'revocations'>;
  readonly stateDir: string;
  readonly log: Log;
}

const WHAT = 'an operator has removed this host, so it does not join again by itself';

export class OperatorRemoval implements Feature {
  readonly close = everySeconds(1, () => void this.check());
  readonly #options: OperatorRemovalOptions;
  readonly #file: StateFile<{ removal?: Mark | undefined }>;
  readonly #failure: LastFailure;
  #mark: Mark | undefined;
  #stored: Mark | undefined;

  constructor(options: OperatorRemovalOptions) {
    const { stateDir, keyHex, log } = options;
    this.#options = options;
    this.#file = new StateFile(stateDir, MARK_FILE, log);
    this.#failure = new LastFailure(log, 'cannot store whether an operator has removed this host; retrying');

    const stored = this.#file.read().removal;
    if (stored?.key !== keyHex) return;
    this.#stored = stored;
    this.#set(stored);
  }

  /** Looks at the latest evidence, and returns true if this host must stay out. */
  check(): boolean {
    const { node, isKubernetes, keyHex } = this.#options;
    if (!node.isEphemeral && !isKubernetes) return false;

    if (this.#mark === undefined) {
      if (this.#hasEvidence()) this.#set({ key: keyHex, undoneAt: this.#latestUndoing() });
    } else if (this.#latestUndoing() > this.#mark.undoneAt && !this.#disputeRefusals().some(isRevoked)) {
      // A refusal from before the undoing would count as a new removal.
      node.stopJoining();
      this.#mark = undefined;
    }

    this.#store();
    return this.#mark !== undefined;
  }

  findings(): Finding[] {
    if (this.#mark === undefined) return [];
    return [{ check: 'membership', severity: 'error', what: WHAT, cure: this.fix, id: CAUSE.excluded }];
  }

  get fix(): string {
    const { isKubernetes, self } = this.#options;
    const again = isKubernetes
      ? 'drain the Node, and run "overlayd leave --forget" in its overlayd pod'
      : 'stop its containers, run "overlayd leave --forget" here, and then "overlayd join TOKEN" with the token of its group';
    return `To add it again, ${again}. If "overlayd revoke" was a mistake, run "overlayd revoke --undo ${self}" on a member instead.`;
  }

  #set(mark: Mark): void {
    this.#mark = mark;
    this.#options.log.error({}, `${WHAT}. ${this.fix}`);
  }

  /** A notice suffices, because an administrator has signed it, and this host gives up nothing. */
  #hasEvidence(): boolean {
    const { node, state } = this.#options;
    const revocation = state.revocations.ofSelf(monotonicMs());
    if (revocation !== undefined && revocation.action !== 'restore' && isOperators(revocation)) return true;
    return [node.joining?.refusal, ...this.#disputeRefusals()].some((each) => each?.isByOperator === true);
  }

  #disputeRefusals(): Refusal[] {
    return this.#options.node.disputes().flatMap(({ refusal }) => refusal ?? []);
  }

  /** The stamp of `revoke --undo` for this host, or 0. */
  #latestUndoing(): number {
    const held = this.#options.state.revocations.about(this.#options.keyHex);
    return held?.action === 'restore' ? held.stamp : 0;
  }

  #store(): void {
    if (this.#stored === this.#mark) return;
    try {
      this.#file.write({ removal: this.#mark });
      this.#stored = this.#mark;
      this.#failure.clear();
    } catch (error) {
      this.#failure.record(error as Error);
    }
  }
}

const isRevoked = ({ reason }: Refusal): boolean => reason === 'revoked';

// `own-removal.json`: the removed key, and the stamp of the latest undoing before the removal.

const markSchema = z.object({ key: z.string().regex(/^[0-9a-f]{64}$/), undoneAt: z.number() });
type Mark = z.infer<typeof markSchema>;

const MARK_FILE: StateFormat<{ removal?: Mark | undefined }> = {
  name: 'own-removal.json',
  subject: 'the removal of this host',
  schema: z.object({ removal: markSchema.optional() }),
  empty: {},
  writing: 'durable',
  ifDamaged: 'set-aside',
  consequence: 'this host asks the members whether an operator has removed it',
};
