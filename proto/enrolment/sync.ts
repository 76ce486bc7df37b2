/**
 * A SYNC between two members. After the first message, both sides take the same steps:
 *
 * 1. Send SYNC with a hash of the lists. If the hashes differ, send the lists and END, and merge the other
 *    side's.
 * 2. Send VIEW with a hash of the members and the excluded keys that follow from the merged lists.
 * 3. If the views are equal, send SECRET for each reusable token that the other side issues too, and then
 *    KEYS.
 * 4. Send DONE when the other side's gossip keys are stored.
 *
 * The dialler sends its keys last. It usually dials because it lacks a key, and would otherwise create one to
 * send.
 *
 * Keys are exchanged only while both hosts are members, this host's view is still the agreed one, and that
 * view is on disk. A host that was away therefore stores a revocation before it gets a key, and a host that a
 * revoked one has misled gets none.
 */
import { WireError } from '../bytes.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import { Secret } from '../tunnel/secret.ts';
import { outOfTurn } from './channel.ts';
import type { Channel, Conversation } from './channel.ts';
import type { Checkpoints } from './checkpoints.ts';
import { settle } from './disputes.ts';
import type { Dispute, EnrolmentDeps, Host, Refusal } from './interface.ts';
import { decodeInvitation, encodeInvitation } from './invitation.ts';
import type { Invitation } from './invitation.ts';
import { withInvitations } from './ledger.ts';
import { ListReader, listMessages, listsHash } from './lists.ts';
import type { Message } from './messages.ts';
import type { Lists, Roster } from './roster.ts';
import { tokenId } from './token.ts';

export type SyncOutcome =
  /** `delivered`: the ids of the invitations whose secret the other host has stored. */
  | { readonly type: 'agreed'; readonly delivered: readonly string[] }
  | {
      readonly type: 'disputed';
      readonly revocations: Dispute['revocations'];
      readonly lacksCheckpoint: boolean;
    }
  | { readonly type: 'refused'; readonly refusal: Refusal }
  /** `isSilent`: the other host has sent no message. */
  | { readonly type: 'failed'; readonly error: string; readonly isSilent?: boolean };

export interface SyncParts {
  readonly deps: EnrolmentDeps;
  readonly roster: Roster;
  readonly checkpoints: Checkpoints;
  /** False when this host has switched to another founder's cluster since the stream began. */
  readonly isCurrent: () => boolean;
  /** The lists are exchanged even if they are equal, for the ages of their revocations. */
  readonly needsAges: boolean;
  readonly onDone: (now: number, outcome: SyncOutcome) => void;
}

const REJECTED_MAX = 16;

export class Sync implements Conversation {
  readonly #parts: SyncParts;
  readonly #channel: Channel;
  readonly #peerKeyHex: string;
  #expected: 'sync' | 'end' | 'view' | 'keys' | 'done' = 'sync';
  #listsHash: string | undefined;
  #isDialler = true;
  #viewHash = '';
  #reader: ListReader | undefined;
  #rejected: readonly Revocation[] = [];
  #lists: Lists | undefined;
  #lacksCheckpoint = false;
  #delivered: readonly string[] = [];
  readonly #secrets: Invitation[] = [];

  constructor(parts: SyncParts, channel: Channel, peerKeyHex: string) {
    this.#parts = parts;
    this.#channel = channel;
    this.#peerKeyHex = peerKeyHex;
  }

  first(): Message {
    const { deps, roster, needsAges } = this.#parts;
    // This host's key has the size of a hash, and equals none that the other side could send.
    this.#listsHash = needsAges ? roster.self.keyHex : listsHash(deps, roster.ledger);
    return { type: 'sync', hash: this.#listsHash };
  }

  handleMessage(now: number, message: Message): void {
    if (!this.#parts.isCurrent()) return this.#fail(now, 'this host has moved to another cluster');
    if (this.#expected === 'end' && this.#reader?.take(message) === true) return;
    if (this.#expected === 'keys' && 'secret' in message) return this.#noteSecret(message);
    if ((this.#expected === 'sync' || this.#expected === 'end') && message.type === 'refused')
      return this.#handleRefusal(now, message.refusal);
    if (message.type !== this.#expected) throw outOfTurn(message);
    switch (message.type) {
      case 'sync':
        return this.#handleSync(now, message.hash);
      case 'end':
        return this.#sendView(now);
      case 'view':
        return this.#handleView(now, message.hash, message.rejected);
      case 'keys':
        return this.#handleKeys(now, message.bytes);
      default:
        return this.#finish(now, { type: 'agreed', delivered: this.#delivered });
    }
  }

  handleFailure(now: number, error: string): void {
    this.#parts.onDone(now, { type: 'failed', error, isSilent: this.#expected === 'sync' });
  }

  /** Takes over a stream on which the dialler has sent its lists as a proof (proofs.ts). */
  continueAfterLists(now: number, reader: ListReader): void {
    this.#isDialler = false;
    this.#sendLists(reader);
    this.#sendView(now);
  }

  /** An ephemeral host gives up its key if it is revoked, so the word of a worker does not suffice. */
  #handleRefusal(now: number, refusal: Refusal): void {
    const isFromWorker = this.#parts.roster.view.isWorker(this.#peerKeyHex);
    this.#finish(now, {
      type: 'refused',
      refusal: isFromWorker ? { reason: 'not-member', detail: '' } : refusal,
    });
  }

  #handleSync(now: number, hash: string): void {
    const { deps, roster } = this.#parts;
    this.#isDialler = this.#listsHash !== undefined;
    if (!this.#isDialler) this.#channel.send([this.first()]);
    if (hash === this.#listsHash) return this.#sendView(now);
    this.#sendLists(new ListReader(deps, roster.ledger));
  }

  #sendLists(reader: ListReader): void {
    const { deps, roster } = this.#parts;
    this.#reader = reader;
    this.#expected = 'end';
    this.#channel.send([...listMessages(deps, roster.ledger), { type: 'end' }]);
  }

  #sendView(now: number): void {
    const { deps, roster, checkpoints } = this.#parts;
    const lists = this.#reader?.finish();
    if (lists !== undefined) checkpoints.merge(now, lists, this.#peerKeyHex);
    const { checkpoint } = roster.ledger;
    this.#lacksCheckpoint =
      (lists?.checkpoint?.number ?? 0) >= (checkpoint?.number ?? 1) &&
      lists?.checkpoint?.hash !== checkpoint?.hash;
    const rejected = (lists?.revocations ?? []).filter((each) => deps.state.revocations.wouldChange(each));
    this.#lists = lists;
    this.#rejected = rejected.slice(0, REJECTED_MAX);
    this.#viewHash = roster.view.hash;
    this.#expected = 'view';
    this.#channel.send([
      { type: 'view', hash: this.#viewHash, rejected: this.#rejected.map(({ keyHex }) => keyHex) },
    ]);
  }

  #handleView(now: number, hash: string, rejected: readonly string[]): void {
    const { deps, roster } = this.#parts;
    const { revocations: held } = deps.state;
    const ours = [...new Set(rejected)].flatMap((keyHex) =>
      [held.about(keyHex) ?? [], held.demotionOf(keyHex) ?? []].flat(),
    );
    if (settle(now, deps, roster, { peer: this.#peer(), ours, lists: this.#lists }))
      return this.#fail(now, 'this host has repeated a revocation that only one of the two hosts applied');
    if (hash !== this.#viewHash) {
      const revocations = [...ours, ...this.#rejected].map(({ name, byName, action }, i) => ({
        name,
        byName,
        accepted: i < ours.length ? ('here' as const) : ('there' as const),
        ...(action === 'demote' && { isDemotion: true as const }),
      }));
      return this.#finish(now, { type: 'disputed', revocations, lacksCheckpoint: this.#lacksCheckpoint });
    }
    this.#expected = 'keys';
    const error = this.#obstacle() ?? (this.#isDialler ? undefined : this.#give(now));
    if (error !== undefined) this.#fail(now, error);
  }

  /** Returns the error, if there is one. */
  #give(now: number): string | undefined {
    const { deps, roster } = this.#parts;
    const secrets: Message[] = [];
    for (const invitation of roster.ledger.invitations.values()) {
      const { secret, issuerKeys, id } = invitation;
      if (secret === undefined || !issuerKeys.includes(this.#peerKeyHex)) continue;
      if (roster.view.stateOf(invitation, deps.wall()) !== 'open') continue;
      const type = invitation.networks === undefined ? 'secret' : 'worker-secret';
      secrets.push({ type, secret: secret.reveal(), bytes: encodeInvitation(invitation) });
      this.#delivered = [...this.#delivered, id];
    }
    try {
      this.#channel.send([...secrets, { type: 'keys', bytes: deps.keys.give(now) }]);
      return undefined;
    } catch (error) {
      return `the gossip keys could not be sent: ${messageOf(error)}`;
    }
  }

  #noteSecret(message: Extract<Message, { secret: unknown }>): void {
    const { deps, roster } = this.#parts;
    const invitation = { ...decodeInvitation(message.bytes), secret: new Secret(message.secret) };
    const { id, secret, isReusable, issuerKeys } = invitation;
    const isShared = issuerKeys.includes(roster.self.keyHex) && issuerKeys.includes(this.#peerKeyHex);
    if (!isReusable || !isShared || id !== tokenId(deps.crypto, secret))
      throw new WireError('the secret does not belong to its invitation');
    if (!roster.view.isWorker(this.#peerKeyHex)) this.#secrets.push(invitation);
  }

  #handleKeys(now: number, bytes: Uint8Array): void {
    const { deps, roster } = this.#parts;
    if (this.#secrets.length > 0)
      roster.learn(now, withInvitations(roster.ledger, this.#secrets, deps.wall()));
    const obstacle = this.#obstacle();
    if (obstacle !== undefined) return this.#fail(now, obstacle);
    try {
      deps.keys.take(now, bytes, { name: this.#peer().name, isWelcome: false });
    } catch (error) {
      return this.#fail(now, `the received gossip keys could not be accepted: ${messageOf(error)}`);
    }
    const error = this.#isDialler ? (this.#obstacle() ?? this.#give(now)) : undefined;
    if (error !== undefined) return this.#fail(now, error);
    this.#expected = 'done';
    this.#channel.send([{ type: 'done' }]);
  }

  /** The reason why no gossip keys may be exchanged at this moment, if there is one. */
  #obstacle(): string | undefined {
    const { roster } = this.#parts;
    if (roster.view.hash !== this.#viewHash) return 'the members changed during the exchange';
    if (!roster.accepts(this.#peer())) return 'the other host is not a member';
    if (!roster.view.isMember(roster.self)) return 'this host is not a member';
    return roster.isStored ? undefined : 'the state of the cluster could not be stored';
  }

  #peer(): Host {
    return { name: this.#parts.roster.view.nameOf(this.#peerKeyHex), keyHex: this.#peerKeyHex };
  }

  #fail(now: number, error: string): void {
    this.#finish(now, { type: 'failed', error });
  }

  #finish(now: number, outcome: SyncOutcome): void {
    this.#channel.end();
    this.#parts.onDone(now, outcome);
  }
}

export const messageOf = (error: unknown): string =>
  error instanceof Error ? error.message : 'unknown error';
