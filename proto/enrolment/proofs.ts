/**
 * Answers the SYNC of a key that is not admitted here. This host may have missed the admission, or lost it in
 * a restore, and may know no other member that could deliver it. So the dialler can prove its membership.
 *
 * The listener replies with a hash that differs, which makes the dialler send its lists. It
 * sends its own lists only if they contain a chain of signatures from an admitted key to the dialler's.
 *
 * Anyone with the cluster id gets this far. Only the signatures of admitted keys are therefore verified, the
 * first wrong one ends the stream, and few diallers are asked in a second.
 */
import { WireError, fromHex } from '../bytes.ts';
import { setNewest } from '../maps.ts';
import { openRevocation } from '../state/trust/revocation.ts';
import { TokenBucket } from '../token-bucket.ts';
import { openAdmission } from './admission.ts';
import { outOfTurn } from './channel.ts';
import type { Channel, ChannelDeps, Conversation } from './channel.ts';
import type { Checkpoints } from './checkpoints.ts';
import type { EnrolmentDeps } from './interface.ts';
import { isFresh } from './ledger.ts';
import { ListReader } from './lists.ts';
import type { Message } from './messages.ts';
import { revokedRefusal } from './revoked-refusal.ts';
import type { Lists, Roster } from './roster.ts';
import type { Sync } from './sync.ts';

/** One dialler is asked for its lists at most this often, and is refused in between. */
const ASK_GAP_MS = 20_000;
const ASKED_PER_SECOND = 1;
const ASKED_AT_ONCE = 4;
const REMEMBERED_MAX = 256;
/** Full lists have fewer messages. */
const MESSAGES_MAX = 72_000;

export class Proofs {
  readonly #deps: EnrolmentDeps & ChannelDeps;
  readonly #roster: Roster;
  readonly #checkpoints: Checkpoints;
  readonly #rate = new TokenBucket(ASKED_PER_SECOND, ASKED_AT_ONCE);
  /** By key. */
  readonly #askedMs = new Map<string, number>();

  constructor(deps: EnrolmentDeps & ChannelDeps, roster: Roster, checkpoints: Checkpoints) {
    this.#deps = deps;
    this.#roster = roster;
    this.#checkpoints = checkpoints;
  }

  /** After a valid proof, the conversation continues with the result of `startSync`. */
  accept(channel: Channel, keyHex: string, startSync: () => Sync): Conversation {
    const messages: Message[] = [];
    let unverified: ListReader | undefined;
    let sync: Sync | undefined;
    return {
      handleMessage: (now, message) => {
        if (sync !== undefined) return sync.handleMessage(now, message);
        if (unverified === undefined) {
          if (message.type !== 'sync') throw outOfTurn(message);
          if (!this.#mayAsk(now, keyHex)) return this.#refuse(channel, keyHex);
          unverified = new ListReader(
            { ...this.#deps, verifier: { ...this.#deps.verifier, verify: () => true } },
            undefined,
          );
          return channel.send([{ type: 'sync', hash: this.#roster.self.keyHex }]);
        }
        if (messages.push(message) > MESSAGES_MAX) throw new WireError('the lists are too long');
        if (unverified.take(message)) return;
        if (message.type !== 'end') throw outOfTurn(message);
        const reader = this.#hasChain(unverified.finish(), keyHex)
          ? this.#merge(now, messages, keyHex)
          : undefined;
        if (reader === undefined || !this.#roster.view.membership.admitted.has(keyHex))
          return this.#refuse(channel, keyHex);
        sync = startSync();
        sync.continueAfterLists(now, reader);
      },
      handleFailure: (now, error) => sync?.handleFailure(now, error),
    };
  }

  #mayAsk(now: number, keyHex: string): boolean {
    const isTooSoon = now - (this.#askedMs.get(keyHex) ?? -Infinity) < ASK_GAP_MS;
    // During an adoption, this host may switch to another cluster before the proof arrives.
    if (isTooSoon || this.#roster.ledger.isAdopting || !this.#rate.take(now, 1)) return false;
    setNewest(this.#askedMs, keyHex, now, REMEMBERED_MAX);
    return true;
  }

  /**
   * Follows admissions and undone revocations from the admitted keys, and from the roots of a checkpoint that
   * this host has signed. Throws WireError for a wrong signature.
   */
  #hasChain({ checkpoint, admissions, revocations }: Lists, diallerKeyHex: string): boolean {
    const { state, verifier } = this.#deps;
    const { ledger, view } = this.#roster;
    const bySigner = new Map<string, { readonly keyHex: string; readonly verify: () => unknown }[]>();
    const add = ({ byKeyHex, keyHex }: { byKeyHex: string; keyHex: string }, verify: () => unknown): void =>
      void bySigner.getOrInsertComputed(byKeyHex, () => []).push({ keyHex, verify });
    for (const each of admissions)
      if ((isFresh(ledger, each) || ledger.admissions.has(each.hex)) && !view.isRevoked(each.keyHex))
        add(each, () => openAdmission(fromHex(each.hex), verifier));
    for (const each of revocations)
      if (each.action === 'restore' && state.revocations.isNewer(each))
        add(each, () => openRevocation(each.bytes, verifier));

    const reached = new Set(view.membership.admitted.keys());
    if (checkpoint !== undefined && this.#checkpoints.isMissed(checkpoint))
      for (const { keyHex } of checkpoint.roots) if (!view.isRevoked(keyHex)) reached.add(keyHex);
    for (const signer of reached) {
      for (const { keyHex, verify } of bySigner.get(signer) ?? []) {
        if (!reached.has(keyHex)) verify();
        reached.add(keyHex);
      }
    }
    return reached.has(diallerKeyHex);
  }

  #merge(now: number, messages: readonly Message[], fromKeyHex: string): ListReader {
    const roster = this.#roster;
    const before = roster.ledger;
    const reader = new ListReader(this.#deps, before);
    for (const message of messages) reader.take(message);
    this.#checkpoints.merge(now, reader.finish(), fromKeyHex);
    // The other members may never have received the admissions that this host has signed and lost.
    const lost = [...roster.ledger.admissions.values()].filter(
      ({ byKeyHex, keyHex, hex }) =>
        byKeyHex === roster.self.keyHex && !before.admissions.has(hex) && !roster.view.isRevoked(keyHex),
    );
    roster.publish(now, lost);
    return reader;
  }

  #refuse(channel: Channel, keyHex: string): void {
    const { state, counters } = this.#deps;
    const refusal = this.#roster.view.isRevoked(keyHex)
      ? revokedRefusal(state.revocations.about(keyHex))
      : ({ reason: 'not-member', detail: '' } as const);
    counters.add('sync:refused');
    channel.send([{ type: 'refused', refusal }]);
    channel.end();
  }
}
