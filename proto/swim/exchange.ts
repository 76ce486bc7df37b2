import type { Address } from '../env.ts';
import { bytesToIp } from '../address.ts';
import type { Ping, PushPullNode } from '../memberlist/messages.ts';
import type { PushPull, StreamMessage } from '../memberlist/stream-parser.ts';
import { dropBanned } from './context.ts';
import type { SwimContext } from './context.ts';
import type { ReachedListener } from './interface.ts';
import type { Members } from './member-table.ts';
import { NODE_STATE } from './membership.ts';
import type { Membership } from './membership.ts';
import { isVersionRefusal } from './outdated-hosts.ts';
import { nodeOf } from './peer.ts';
import { StreamSessions } from './stream-sessions.ts';
import type { EncryptAs } from './stream-sessions.ts';
import { VersionKinds, isCompatible, versionConflict } from './versions.ts';
import type { VersionHolder } from './versions.ts';

/**
 * The client and the server of the messages that use streams: push/pull, TCP ping and long user messages.
 *
 * A push/pull is merged as a whole or, if delegate versions conflict, not at all. Both sides send their state
 * before they check the other's. A joining node learns the cluster's delegate version only from the response,
 * so it may have to try a second time (versions.ts).
 */
type Done = (now: number, error: string | undefined) => void;

/** `connected`: the peer's kernel has accepted the connection, so its daemon exists, but has not read it. */
export type TcpPingState = 'connected' | 'acked' | 'failed';

export class Exchange {
  readonly streams: StreamSessions;
  readonly #context: SwimContext;
  readonly #table: Members;
  readonly #membership: Membership;
  readonly #onReached: ReachedListener | undefined;

  constructor(
    context: SwimContext,
    table: Members,
    membership: Membership,
    onReached: ReachedListener | undefined,
  ) {
    this.#onReached = onReached;
    this.#context = context;
    this.#table = table;
    this.#membership = membership;
    this.streams = new StreamSessions(
      context,
      (ip) => table.isAnyUpAt(ip),
      (now, id, from, message, reachedAt) => this.#serve(now, id, from, message, reachedAt),
    );
  }

  /** Calls `onDone` with undefined when both states are merged, else with the error. */
  pushPull(now: number, to: Address, join: boolean, onDone: Done): void {
    const { encryption, bans, outdated } = this.#context;
    if (bans.at(to) !== undefined) return onDone(now, 'this host is revoked');
    const refused = outdated.at(now, to);
    if (refused !== undefined) return onDone(now, outdated.textFor(refused));
    if (!join) return this.#pushPull(now, to, join, 'known', true, onDone);
    if (encryption === undefined) return this.#pushPull(now, to, join, 'base', true, onDone);
    const { isRequired } = encryption;
    let isConnected = false;
    const tryAgain: Done = (later, error) => {
      if (error === undefined || isVersionRefusal(error)) return onDone(later, error);
      // While encryption is being enabled, the peer may not have a key yet.
      if (!isRequired) return this.#pushPull(later, to, join, 'clear', true, onDone);
      // An operator may have changed the base key while the two hosts were apart.
      const key = isConnected ? encryption.fallbackKey() : undefined;
      if (key === undefined) return onDone(later, error);
      this.#pushPull(later, to, join, key, true, (at, next) => onDone(at, next && error));
    };
    this.#pushPull(now, to, join, 'base', true, tryAgain, () => (isConnected = true));
  }

  /** Pings over TCP, which works even if UDP is blocked. `onState` is not called after `endMs`. */
  ping(now: number, to: Address, ping: Ping, endMs: number, onState: (state: TcpPingState) => void): void {
    this.streams.dial(now, to, { type: 'ping', ...ping }, endMs - now, {
      onConnect: () => onState('connected'),
      onAnswer: (_now, message) =>
        onState(message.type === 'ack' && message.seqNo === ping.seqNo ? 'acked' : 'failed'),
      onFailure: (later) => {
        if (later < endMs) onState('failed');
      },
    });
  }

  /** Unacknowledged, like user messages over UDP. Failures are counted. */
  sendUser(now: number, to: Address, bytes: Uint8Array): void {
    const request = { type: 'user', bytes, signedInts: false } as const;
    this.streams.dial(now, to, request, this.#timeoutMs(now), {
      onAnswer: () => undefined,
      onFailure: () => this.#context.counts.drop('user-undelivered'),
    });
  }

  #pushPull(
    now: number,
    to: Address,
    join: boolean,
    encryptAs: EncryptAs,
    mayRetry: boolean,
    onDone: Done,
    onConnect = (): void => {},
  ): void {
    const onAnswer = (later: number, message: StreamMessage): void => {
      if (message.type === 'err' && isVersionRefusal(message.error))
        this.#context.events.push({ type: 'outdated-self', addr: to, text: message.error });
      if (message.type !== 'pushPull') {
        const reason =
          message.type === 'err' ? `the peer refuses: ${message.error}` : 'unexpected response from the peer';
        onDone(later, reason);
        return;
      }
      const refusal = this.#refuseOutdated(later, to, message.nodes);
      if (refusal !== undefined) return onDone(later, refusal);
      const wasRefused = this.#membership.adoptVersions(versionsOf(message.nodes));
      const error = this.#merge(later, to, message, join);
      // The peer checked our versions before we adopted the cluster's. It will accept us now.
      if (wasRefused && mayRetry && error === undefined)
        this.#pushPull(later, to, join, encryptAs, false, onDone);
      else onDone(later, error);
    };
    const handlers = { onConnect, onAnswer, onFailure: onDone };
    this.streams.dial(now, to, this.#localState(now, join), this.#timeoutMs(now), handlers, encryptAs);
  }

  #timeoutMs(now: number): number {
    const { settings, lag } = this.#context;
    return lag.waitMs(now, 'response', settings.tcpTimeoutMs);
  }

  #serve(
    now: number,
    id: number,
    from: Address,
    message: StreamMessage,
    reachedAt: string | undefined,
  ): void {
    switch (message.type) {
      case 'pushPull': {
        if (this.#isFromBanned(now, message.nodes)) break;
        const error = this.#refuseOutdated(now, from, message.nodes);
        if (error !== undefined) return this.streams.answer(id, { type: 'err', error });
        if (reachedAt !== undefined && message.join) this.#onReached?.(now, reachedAt);
        // Adopt versions before answering: the peer checks the ones that we send.
        this.#membership.adoptVersions(versionsOf(message.nodes));
        // Answer before merging: the peer doesn't need its own state back.
        this.streams.answer(id, this.#localState(now, message.join));
        this.#merge(now, from, message, message.join);
        return;
      }
      case 'ping':
        if (this.#context.outdated.refuses(now, message, from)) {
          this.#context.counts.drop('outdated');
          break;
        }
        if (message.node === this.#membership.self.name) {
          this.streams.answer(id, { type: 'ack', seqNo: message.seqNo, payload: null });
          return;
        }
        // Meant for another member that had or will have this address: don't answer.
        this.#context.counts.drop('ping-for-other');
        break;
      case 'user': {
        const { bytes } = message;
        const node = this.#table.at(from)?.name;
        this.#context.events.push({ type: 'user', bytes, addr: from, node, reliable: true });
        break;
      }
      default:
        this.#context.counts.drop('stream-out-of-turn');
    }
    this.streams.close(id);
  }

  /** All known nodes. Our own entry comes first, because nothing else on a stream identifies the sender. */
  #localState(now: number, join: boolean): PushPull {
    const { self } = this.#membership;
    const nodes = [nodeOf(self)];
    for (const peer of this.#table.own()) {
      if (peer !== self) nodes.push(nodeOf(peer));
    }
    const packed = this.#table.packShared();
    const userState = this.#context.delegate.localState(now, join);
    return { type: 'pushPull', join, nodes, packed, userState, signedInts: false };
  }

  /** Returns the reason if nothing was merged. */
  #merge(now: number, from: Address, { nodes, userState }: PushPull, join: boolean): string | undefined {
    if (this.#isFromBanned(now, nodes)) return 'this host is revoked';
    const fitting = nodes.filter(({ vsn }) => isCompatible(vsn));
    const conflict =
      this.#incompatibleSender(from, nodes) ??
      versionConflict([...this.#table.versions(), ...versionsOf(nodes)]);
    if (conflict !== undefined) {
      this.#context.counts.drop('merge-versions');
      return conflict;
    }
    if (fitting.length < nodes.length) this.#context.counts.drop('alive-versions');
    // Only the sender's entry about itself is first-hand information. It is found by its address, not its
    // position.
    const sender = this.#table.at(from)?.name;
    for (const node of fitting) this.#membership.mergeNode(now, node, node.name === sender);
    if (userState.length > 0) {
      const node = this.#senderOf(from, nodes);
      this.#context.events.push({ type: 'remote-state', bytes: userState, addr: from, node, join });
    }
    return undefined;
  }

  /** The first node in the list is the sender. */
  #isFromBanned(now: number, [sender]: readonly PushPullNode[]): boolean {
    if (sender === undefined || !this.#context.bans.hasName(sender.name)) return false;
    const ip = bytesToIp(sender.addr ?? new Uint8Array(0));
    const addr = ip === undefined || sender.port === 0 ? undefined : { ip, port: sender.port };
    dropBanned(this.#context, now, { name: sender.name, addr });
    return true;
  }

  /** Returns the reason if the sender of a push/pull is too old. */
  #refuseOutdated(now: number, from: Address, nodes: readonly PushPullNode[]): string | undefined {
    const { outdated, bans } = this.#context;
    const sender = outdated.senderOf(from, nodes);
    if (sender === undefined || bans.hasName(sender.name)) return undefined;
    this.#membership.refuse(now, sender, sender.name === this.#table.at(from)?.name);
    return outdated.textFor(sender);
  }

  /**
   * An incompatible node is left out of the merge. The whole list is refused only if the sender itself is
   * incompatible.
   */
  #incompatibleSender(from: Address, [first]: readonly PushPullNode[]): string | undefined {
    if (first === undefined || isCompatible(first.vsn)) return undefined;
    if (bytesToIp(first.addr ?? new Uint8Array(0)) !== from.ip) return undefined;
    return `the protocol version of ${first.name} is incompatible with that of this host`;
  }

  /**
   * The name of the sender. An accepted stream has an ephemeral source port, so the sender is then identified
   * by its IP address and by the first entry of its list.
   */
  #senderOf(from: Address, nodes: readonly PushPullNode[]): string | undefined {
    const exact = this.#table.atExactly(from);
    if (exact !== undefined) return exact.name;
    const first = this.#table.get(nodes[0]?.name ?? '');
    return first?.addr.ip === from.ip ? first.name : this.#table.at(from)?.name;
  }
}

/**
 * Considers only nodes with a compatible protocol. The parser leaves out entries that equal those in our
 * member table, so callers get their versions from the table.
 */
function versionsOf(nodes: readonly PushPullNode[]): readonly VersionHolder[] {
  const kinds = new VersionKinds();
  for (const { name, state, vsn } of nodes)
    if (isCompatible(vsn)) kinds.add(name, state === NODE_STATE.alive, vsn);
  return kinds.all;
}
