import type { Address } from '../env.ts';
import { bytesToIp } from '../address.ts';
import { dropOldest } from '../maps.ts';
import { encodeMessage } from '../memberlist/messages.ts';
import type { Accusation, Alive, Message, PushPullNode } from '../memberlist/messages.ts';
import type { Awareness } from './awareness.ts';
import type { BroadcastQueue } from './broadcast-queue.ts';
import type { SwimContext } from './context.ts';
import type { Banned, LeaveReason, Member, OutdatedHost, SwimEvent } from './interface.ts';
import type { Members } from './member-table.ts';
import { incarnationOrder, nextIncarnation } from './incarnation.ts';
import { addressKey, isSameAddress, isUp } from './peer.ts';
import type { OwnPeer, Peer } from './peer.ts';
import { hasRelocated } from './relocation.ts';
import { Suspicions } from './suspicions.ts';
import type { AskSuspect } from './suspicions.ts';
import { delegateVersionBeside, normalVersions, isCompatible } from './versions.ts';
import type { VersionHolder } from './versions.ts';

/**
 * State changes of members: alive, suspect and dead messages, refutation and suspicion. The numbered steps of
 * `alive` are described in docs/internals/protocols/membership.md.
 *
 * Incarnations order the messages about a node, and only the node itself raises its own. A suspect that
 * doesn't refute in time is declared dead. Every change is broadcast and reported to the layer above.
 *
 * Every holder of the gossip key can forge messages about others. So three rules differ from memberlist's:
 * - An incarnation far from the known one counts only if the node itself sends it, in a push/pull from its
 *   own address. Otherwise the node is asked (member-checks.ts).
 * - A name that has left can move to another address only after its owner has had time to refute the leave
 *   message.
 * - A live name can move if its owner has signed the new address (relocation.ts).
 */
const NO_BYTES = new Uint8Array(0);
/**
 * The time for a live host to refute a forged leave message. It is long enough for lost gossip to be
 * repeated.
 */
const LEFT_MOVES_AFTER_MS = 10_000;
/** Minimum time between two reports of the same conflict. */
const CONFLICT_EVERY_MS = 60_000;
/** Number of own former addresses to remember, because others may still announce them. */
const FORMER_MAX = 16;
/** Minimum time for suspects to refute after this host changed its address. */
const REFUTE_MS = 3000;

type MemberEvent = Extract<SwimEvent, { readonly member: Member }>;

/** A member to ask directly, at this address and not before `waitMs` (member-checks.ts). */
export interface MemberCheck {
  readonly name: string;
  readonly addr: Address;
  readonly waitMs?: number;
}

interface MembershipParts {
  readonly table: Members;
  readonly queue: BroadcastQueue;
  readonly awareness: Awareness;
  readonly self: OwnPeer;
  /** Called at once with every change of another member. */
  readonly onChange: (event: MemberEvent) => void;
  /** Called when the node itself must be asked whether a message about it is true. */
  readonly onCheckNeeded: (now: number, check: MemberCheck) => void;
  readonly askSuspect: AskSuspect;
}

export class Membership {
  readonly self: OwnPeer;
  readonly #context: SwimContext;
  readonly #table: Members;
  readonly #queue: BroadcastQueue;
  readonly #awareness: Awareness;
  readonly #onChange: (event: MemberEvent) => void;
  readonly #onCheckNeeded: (now: number, check: MemberCheck) => void;
  readonly #suspicions: Suspicions;
  #hasLeft = false;
  #hasRefuted = false;
  /** Former addresses of this node, by `addressKey`. */
  readonly #former = new Set<string>();

  constructor(
    context: SwimContext,
    { table, queue, awareness, self, onChange, onCheckNeeded, askSuspect }: MembershipParts,
  ) {
    this.#context = context;
    this.#table = table;
    this.#queue = queue;
    this.#awareness = awareness;
    this.#onChange = onChange;
    this.#onCheckNeeded = onCheckNeeded;
    this.self = self;
    const before = table.get(self.name);
    // In simulations, the table may be prefilled with all members. The others then know this incarnation
    // already.
    if (before !== undefined) self.incarnation = before.incarnation;
    table.add(self);
    this.#suspicions = new Suspicions(context, table, askSuspect, (now, name) => {
      const incarnation = table.get(name)?.incarnation ?? 0;
      this.dead(now, { node: name, from: self.name, incarnation });
    });
  }

  get hasLeft(): boolean {
    return this.#hasLeft;
  }

  get announcement(): Message {
    const { name, addr, addrBytes, incarnation, meta, vsn } = this.self;
    return { type: 'alive', node: name, addr: addrBytes, port: addr.port, incarnation, meta, vsn };
  }

  /** True once this node has refuted a message about itself, such as the stop of its previous run. */
  get hasRefuted(): boolean {
    return this.#hasRefuted;
  }

  /** Announces this node, unless a simulation has prefilled the member tables with it. */
  start(now: number): void {
    this.self.stateChangeMs = now;
    if (this.self.incarnation === 0) this.announce(now);
  }

  /** Announces this node as alive: with incarnation 1, or a higher one after a leave. */
  announce(now: number): void {
    this.#hasLeft = false;
    this.self.incarnation = nextIncarnation(this.self.incarnation);
    this.#table.setState(now, this.self, 'alive');
    this.#broadcastSelf();
  }

  /** Raises the incarnation, or others would ignore the new meta. */
  setMeta(meta: Uint8Array): void {
    this.self.meta = meta;
    this.self.incarnation = nextIncarnation(this.self.incarnation);
    if (!this.#hasLeft) this.#broadcastSelf();
  }

  /** Changes this node's address. `meta` has the signature by which others accept it. */
  relocate(now: number, addr: Address, addrBytes: Uint8Array, meta: Uint8Array): void {
    this.#former.add(addressKey(this.self.addr));
    dropOldest(this.#former, FORMER_MAX);
    this.#table.move(this.self, addr, addrBytes);
    this.setMeta(meta);
    // A suspect may be healthy, and only have been unreachable from our old address. Give it time, and repeat
    // the accusation, which it may never have received.
    this.#suspicions.postponeAll(now, REFUTE_MS);
    for (const { name, incarnation, suspicion } of this.#table.own())
      if (suspicion !== undefined)
        this.#broadcastAccusation('suspect', { node: name, incarnation, from: this.self.name });
  }

  /** Repeats the announcement, for members that could not accept the last one. */
  announceAgain(): void {
    if (!this.#hasLeft) this.#broadcastSelf();
  }

  /** Switches to the delegate version of these nodes if ours is not compatible. True when it changed. */
  adoptVersions(others: Iterable<VersionHolder>): boolean {
    if (this.#context.settings.isDelegateVersionPinned) return false;
    const current = this.self.vsn[5] as number;
    const wanted = delegateVersionBeside(current, others);
    if (wanted === current) return false;
    this.self.vsn = this.self.vsn.with(5, wanted);
    this.self.incarnation = nextIncarnation(this.self.incarnation);
    this.#broadcastSelf();
    return true;
  }

  /** `isItself` is true if the message came from the node's own address over a stream. */
  alive(now: number, alive: Alive, isItself = false): void {
    const isSelf = alive.node === this.self.name;
    if (isSelf && this.#hasLeft) return; // 1
    const { bans } = this.#context;
    if (!isSelf && bans.hasName(alive.node)) return this.#context.counts.drop('banned');
    // Most gossip is already known. This shortcut does steps 5 and 6 for that case without formatting the
    // address.
    const known = this.#table.get(alive.node);
    if (known !== undefined && !isSelf && isAlreadyKnown(known, alive)) return;
    if (!isCompatible(alive.vsn)) return this.#context.counts.drop('alive-versions'); // 2, 3
    const ip = bytesToIp(alive.addr ?? NO_BYTES);
    if (ip === undefined || alive.port === 0) return this.#context.counts.drop('alive-address');
    const addr = { ip, port: alive.port };
    if (!isSelf && bans.at(addr) !== undefined) return this.#context.counts.drop('banned');
    const version = isSelf ? undefined : this.#context.outdated.versionIn(alive.meta);
    if (version !== undefined) return this.refuse(now, { name: alive.node, addr, version }, false);
    const peer = known ?? this.#create(now, alive, addr); // 4
    if (peer === undefined) return;
    const isStale = isSelf && this.#former.has(addressKey(addr));
    const hasMoved = !isSameAddress(peer.addr, addr) && !isStale; // 5
    const order = incarnationOrder(alive.incarnation, peer.incarnation);
    if (hasMoved && !this.#mayMove(now, peer, addr, alive.meta)) {
      // This is delayed gossip from before the member's change of address, not a conflict.
      if (order === 'older' && hasRelocated(peer)) return;
      this.#conflict(now, peer, addr);
      return;
    }
    if (order === 'far' && !hasMoved && !isItself) return this.#requestCheck(now, peer);
    if ((order === 'older' || (order === 'same' && !isSelf)) && !hasMoved) return; // 6, 7
    this.#suspicions.cancel(peer.suspicion); // 8
    if (isSelf) {
      if (alive.incarnation !== peer.incarnation || !this.#isEchoOfSelf(alive))
        this.#refute(alive.incarnation); // 9, 10
      return;
    }
    this.#accept(now, peer, alive, hasMoved ? addr : undefined); // 11, 12
  }

  suspect(now: number, accusation: Accusation): void {
    const known = this.#accused(now, accusation);
    // The sender has missed the refutation.
    if (known === undefined && accusation.node === this.self.name) this.announceAgain();
    if (known === undefined) return;
    if (known.suspicion !== undefined && accusation.incarnation === known.incarnation) {
      // Already suspected. A confirmation by a new member may shorten the suspicion, so others need it too.
      if (this.#suspicions.confirm(now, known.suspicion, accusation.from))
        this.#broadcastAccusation('suspect', accusation);
      return;
    }
    if (!isUp(known)) return;
    if (known === this.self) {
      this.#refute(accusation.incarnation);
      return;
    }
    // The incarnation is newer, so the member has refuted any suspicion that still runs here, and we missed
    // that.
    this.#suspicions.cancel(known.suspicion);
    const peer = this.#table.edit(known);
    // Broadcast unchanged: confirmations are independent only if they name the original accuser.
    this.#broadcastAccusation('suspect', accusation);
    peer.incarnation = accusation.incarnation;
    this.#table.setState(now, peer, 'suspect');
    this.#suspicions.start(now, peer, accusation.from);
    this.#emit('suspect', peer);
  }

  dead(now: number, accusation: Accusation, isItself = false): void {
    const known = this.#accused(now, accusation, isItself);
    if (known === undefined) return;
    if (known === this.self) {
      // The echo of our own leave message also arrives here, and must not be refuted.
      if (!this.#hasLeft) this.#refute(accusation.incarnation);
      return;
    }
    this.#suspicions.cancel(known.suspicion);
    // Only the node itself can announce that it leaves.
    const isLeave = accusation.node === accusation.from;
    if (!isUp(known)) return;
    const peer = this.#table.edit(known);
    this.#broadcastAccusation('dead', accusation);
    peer.incarnation = accusation.incarnation;
    peer.hasStopped = accusation.from === '';
    this.#table.setState(now, peer, isLeave ? 'left' : 'dead');
    this.#emit(isLeave ? 'left' : 'dead', peer);
  }

  /**
   * Keeps a host out whose version is too old; `isItself` as for `alive`. Gossip about a live member may be
   * forged, or be left over from before its upgrade, so only the member itself can end its membership.
   */
  refuse(now: number, host: OutdatedHost, isItself: boolean): void {
    const { counts, outdated, events } = this.#context;
    counts.drop('outdated');
    const known = this.#table.get(host.name);
    if (known !== undefined && isUp(known)) {
      if (known === this.self) return;
      if (!isItself) return this.#onCheckNeeded(now, known);
      this.dead(now, { node: known.name, from: this.self.name, incarnation: known.incarnation });
    }
    if (outdated.note(now, host)) events.push({ type: 'outdated-host', host });
  }

  /**
   * Removes these members and refuses them from now on. Not broadcast, because every host applies revocations
   * itself.
   */
  ban(now: number, banned: readonly Banned[]): void {
    const { bans } = this.#context;
    bans.set(banned, ({ name, addr }) => {
      const where = this.#table.get(name)?.addr ?? addr;
      const there = where && this.#table.atExactly(where);
      // Don't ban an address that another live host has taken over.
      return there !== undefined && there.name !== name && isUp(there) ? undefined : where;
    });
    for (const { name } of banned) {
      this.#context.outdated.forget(name);
      const peer = this.#table.get(name);
      if (peer === undefined || peer === this.self) continue;
      this.#suspicions.cancel(peer.suspicion);
      const wasUp = isUp(peer);
      this.#table.setState(now, this.#table.edit(peer), 'left');
      if (wasUp) this.#emit('left', this.#table.get(name)!);
    }
    this.#table.startRound(({ name }) => name !== this.self.name && bans.hasName(name));
  }

  /**
   * Announces that this node leaves or stops. `onSent` is called when the message was sent for the last time.
   * Receivers read a `dead` message as a leave only if it names the node itself as its sender.
   * Returns the message.
   */
  leave(now: number, reason: LeaveReason, onSent: () => void): Message {
    const { name, incarnation } = this.self;
    this.#hasLeft = true;
    // A push/pull reports this state, and may reach a member before the message does.
    this.#table.setState(now, this.self, reason === 'leave' ? 'left' : 'dead');
    const message: Message = { type: 'dead', node: name, from: reason === 'leave' ? name : '', incarnation };
    this.#queue.add(name, encodeMessage(message), onSent);
    return message;
  }

  /**
   * Merges one node of a push/pull; `isItself` for the sender's own entry. A death reported there is
   * second-hand, so it only starts a suspicion.
   */
  mergeNode(now: number, node: PushPullNode, isItself = false): void {
    const { name, incarnation, addr, meta, port, vsn } = node;
    const accusation = { node: name, incarnation };
    const known = this.#table.get(name);
    const { self } = this;
    // Only a push/pull reveals another name at our address. Gossip about that name is an accusation, because
    // nobody can reach it, and accusations against unknown names are ignored.
    if (
      name !== self.name &&
      port === self.addr.port &&
      sameBytes(addr, self.addrBytes) &&
      node.state !== NODE_STATE.left
    )
      this.#context.events.push({ type: 'shared-address', name, addr: self.addr, incarnation });
    if (node.state === NODE_STATE.alive) {
      // The usual case in a converged cluster.
      if (known !== undefined && known !== this.self && isAlreadyKnown(known, node)) return;
      this.alive(now, { node: name, incarnation, addr, meta, port, vsn }, isItself);
    } else if (node.state === NODE_STATE.left) this.dead(now, { ...accusation, from: name }, isItself);
    else if (node.state !== NODE_STATE.suspect) this.suspect(now, { ...accusation, from: self.name });
    // If each host repeated a suspicion in its own name, one failed probe would confirm itself.
    else if (known?.state !== 'suspect' || known.incarnation !== incarnation)
      this.suspect(now, { ...accusation, from: name });
  }

  postponeSuspicions(now: number, stallMs: number): void {
    this.#suspicions.postponeAll(now, stallMs);
  }

  #create(now: number, alive: Alive, addr: Address): OwnPeer | undefined {
    // Unknown nodes start with incarnation 0, so such a message could never make one alive.
    if (alive.incarnation === 0 || alive.node === '') {
      this.#context.counts.drop('alive-incarnation');
      return undefined;
    }
    if (this.#table.size >= this.#context.settings.maxMembers) {
      this.#context.counts.drop('members-full');
      return undefined;
    }
    const peer: OwnPeer = {
      name: alive.node,
      addr,
      addrBytes: NO_BYTES,
      meta: null,
      vsn: normalVersions(null),
      incarnation: 0,
      state: 'dead',
      stateChangeMs: now,
      suspicion: undefined,
      conflictAtMs: -Infinity,
      place: 0,
    };
    this.#table.add(peer);
    return peer;
  }

  /** The accused member, if the accusation may be current. */
  #accused(now: number, { node, incarnation }: Accusation, isItself = false): Peer | undefined {
    const known = this.#table.get(node);
    if (known === undefined) return undefined;
    const order = incarnationOrder(incarnation, known.incarnation);
    if (order !== 'far' || isItself) return order === 'older' ? undefined : known;
    this.#requestCheck(now, known);
    return undefined;
  }

  /** Ignores a message with a far incarnation, and asks the member itself unless that is this node. */
  #requestCheck(now: number, peer: Peer): void {
    this.#context.counts.drop('incarnation-far');
    if (peer !== this.self) this.#onCheckNeeded(now, peer);
  }

  /**
   * Whether a name may move to this address. Otherwise any host could take over a live member's name and
   * traffic.
   */
  #mayMove(now: number, peer: Peer, to: Address, meta: Uint8Array | null): boolean {
    if (peer === this.self) return false;
    if (this.#context.relocations?.allows(now, peer, to, meta) === true) return true;
    const goneMs = now - peer.stateChangeMs;
    if (peer.state === 'left') return goneMs > LEFT_MOVES_AFTER_MS;
    const { reclaimMs } = this.#context.settings;
    return peer.state === 'dead' && reclaimMs > 0 && goneMs > reclaimMs;
  }

  /** Two hosts use the same name. The first one keeps it, and an operator is notified. */
  #conflict(now: number, peer: Peer, other: Address): void {
    this.#context.counts.drop('name-conflict');
    if (peer.state === 'left') {
      const { name, addr, stateChangeMs } = peer;
      this.#onCheckNeeded(now, { name, addr });
      this.#onCheckNeeded(now, { name, addr: other, waitMs: stateChangeMs + LEFT_MOVES_AFTER_MS - now });
    }
    if (now - peer.conflictAtMs < CONFLICT_EVERY_MS) return;
    this.#table.edit(peer).conflictAtMs = now;
    this.#context.events.push({ type: 'conflict', existing: this.#table.memberOf(peer), other });
  }

  /** Applies an alive message. */
  #accept(now: number, known: Peer, alive: Alive, movedTo: Address | undefined): void {
    const peer = this.#table.edit(known);
    const { state } = peer;
    const hasChanged = movedTo !== undefined || !sameBytes(peer.meta, alive.meta);
    // The fields are views of a packet: copy what is kept.
    const addrBytes = (alive.addr ?? NO_BYTES).slice();
    if (movedTo !== undefined) this.#table.move(peer, movedTo, addrBytes);
    peer.addrBytes = addrBytes;
    // Equal metadata keeps its array, and so is not decoded again (meta.ts).
    if (hasChanged || !peer.meta?.length) peer.meta = alive.meta && alive.meta.slice();
    peer.vsn = normalVersions(alive.vsn);
    peer.incarnation = alive.incarnation;
    this.#queue.add(peer.name, encodeMessage({ type: 'alive', ...alive }));
    this.#table.setState(now, peer, 'alive');
    this.#context.outdated.forget(peer.name);
    if (state !== 'alive' && state !== 'suspect') this.#emit('join', peer);
    else if (hasChanged) this.#emit('update', peer);
    if (state === 'suspect') this.#emit('alive', peer);
    // The member may come from a cluster with another delegate version.
    this.adoptVersions([{ name: peer.name, isAlive: true, vsn: peer.vsn }]);
  }

  #isEchoOfSelf(alive: Alive): boolean {
    return sameBytes(alive.meta, this.self.meta) && sameBytes(alive.vsn, this.self.vsn);
  }

  /** Announces this node with an incarnation higher than the accusation's. */
  #refute(accused: number): void {
    this.#context.counts.add('refute');
    this.#hasRefuted = true;
    this.self.incarnation = nextIncarnation(accused);
    this.#awareness.apply(1);
    this.#broadcastSelf();
  }

  #broadcastSelf(): void {
    this.#queue.add(this.self.name, encodeMessage(this.announcement));
  }

  #broadcastAccusation(type: 'suspect' | 'dead', accusation: Accusation): void {
    this.#queue.add(accusation.node, encodeMessage({ type, ...accusation }));
  }

  #emit(type: MemberEvent['type'], peer: Peer): void {
    const event: MemberEvent = { type, member: this.#table.memberOf(peer) };
    this.#context.events.push(event);
    this.#onChange(event);
  }
}

/** The State field of a push/pull node. */
export const NODE_STATE = { alive: 0, suspect: 1, dead: 2, left: 3 } as const;

function isAlreadyKnown(known: Peer, { addr, port, incarnation }: Alive | PushPullNode): boolean {
  const order = incarnationOrder(incarnation, known.incarnation);
  return (
    (order === 'same' || order === 'older') && port === known.addr.port && sameBytes(addr, known.addrBytes)
  );
}

/** Treats null and an empty array as equal. Otherwise a node would refute the echo of its own message. */
function sameBytes(a: Uint8Array | null, b: Uint8Array | null): boolean {
  if (a === b) return true;
  const left = a ?? NO_BYTES;
  const right = b ?? NO_BYTES;
  if (left.length !== right.length) return false;
  for (let i = 0; i < left.length; i++) if (left[i] !== right[i]) return false;
  return true;
}
