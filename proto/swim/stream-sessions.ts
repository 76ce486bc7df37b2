import type { Address } from '../env.ts';
import type { SecretKey } from '../secret-key.ts';
import type { Encryptor } from '../memberlist/encrypted-block.ts';
import { encodeStream } from '../memberlist/stream-message.ts';
import { StreamParser } from '../memberlist/stream-parser.ts';
import type { StreamMessage } from '../memberlist/stream-parser.ts';
import { WireError } from '../memberlist/wire-error.ts';
import type { SwimContext } from './context.ts';
import { NO_KEY_YET } from './encryption.ts';
import { ENROLMENT_MAGIC, EnrolmentStreams } from './enrolment-streams.ts';
import { StreamGate } from './stream-gate.ts';
import type { StreamTicket } from './stream-gate.ts';
import type { Timer } from './timer-heap.ts';

/**
 * Runs streams as memberlist uses them: one request by the dialler, at most one answer, and one deadline for
 * everything. exchange.ts handles the messages. Enrolment streams share the port, the ids and the gate; their
 * first byte hands them to enrolment-streams.ts.
 *
 * Invariant: each dialled stream ends in exactly one of onAnswer and onFailure. Each id is released by one
 * 'close', or by the peer's end after ours.
 */
interface Session {
  readonly id: number;
  readonly isDialled: boolean;
  /** Accepted streams only. */
  readonly ticket: StreamTicket | undefined;
  /** Remote address: the one dialled, or the source address. */
  readonly addr: Address;
  readonly parser: StreamParser;
  /** Sent by the dialler once connected. */
  readonly request: StreamMessage | undefined;
  readonly encryptAs: EncryptAs;
  readonly onConnect?: () => void;
  readonly onAnswer: (now: number, message: StreamMessage) => void;
  readonly onFailure: (now: number, error: string) => void;
  /** The key that the peer used, for the answer. */
  peerKey: SecretKey | undefined;
  /** Set on an accepted stream until its first byte shows whether it is for gossip or for enrolment. */
  undecided: { readonly onBanned: ((now: number) => void) | undefined } | undefined;
  timer: Timer;
  /** Request and answer are complete; only the peer's end is missing. */
  isDone: boolean;
}

/**
 * Selects the key for a request. `known` is a key that the member at this address is known to hold, `base` is
 * the keyring's base key, and `clear` sends the request unencrypted.
 */
export type EncryptAs = 'known' | 'base' | 'clear' | SecretKey;

export type DialHandlers = Pick<Session, 'onConnect' | 'onAnswer' | 'onFailure'>;

/**
 * Handles the request of an accepted stream, and must call `answer` or `close`. For `reachedAt`, see
 * `SwimNode.handleStreamOpen`.
 */
export type Serve = (
  now: number,
  id: number,
  from: Address,
  message: StreamMessage,
  reachedAt: string | undefined,
) => void;

const NO_LABEL = new Uint8Array(0);
/** Long enough for a retransmitted SYN, and short enough that a dead host doesn't delay a join. */
const CONNECT_TIMEOUT_MS = 4000;
/** The limit for all streams together. One push/pull of 10,000 nodes has about 1 MB. */
const MAX_BUFFERED_BYTES = 64 << 20;

export class StreamSessions {
  readonly enrolment: EnrolmentStreams;
  readonly #context: SwimContext;
  readonly #serve: Serve;
  readonly #sessions = new Map<number, Session>();
  /** Odd, because the caller's ids are even. */
  #nextDialId = 1;
  readonly #gate: StreamGate;
  #bufferedBytes = 0;

  /** `isMember`: whether a live member has this IP. */
  constructor(context: SwimContext, isMember: (ip: string) => boolean, serve: Serve) {
    this.#context = context;
    this.#gate = new StreamGate(context.settings.maxStreams, isMember);
    this.#serve = serve;
    this.enrolment = new EnrolmentStreams(context, this.#gate, (to, timeoutMs, isFromNewcomer) =>
      this.#connect(to, timeoutMs, { isEnrolment: true, ...(isFromNewcomer && { isFromNewcomer }) }),
    );
  }

  dial(
    now: number,
    to: Address,
    request: StreamMessage,
    timeoutMs: number,
    handlers: DialHandlers,
    encryptAs: EncryptAs = 'known',
  ): void {
    const id = this.#connect(to, timeoutMs);
    // Only the dialler sends the label, the answer has none.
    const session = { id, isDialled: true, ticket: undefined, addr: to, request, encryptAs, ...handlers };
    this.#open(now, { ...session, undecided: undefined }, NO_LABEL, timeoutMs);
  }

  #connect(to: Address, timeoutMs: number, kind: { isEnrolment?: true; isFromNewcomer?: true } = {}): number {
    const id = this.#nextDialId;
    this.#nextDialId += 2;
    const connectMs = Math.min(timeoutMs, CONNECT_TIMEOUT_MS);
    this.#context.streamActions.push({
      type: 'dial',
      id,
      to,
      timeoutMs: connectMs,
      ...kind,
    });
    return id;
  }

  /**
   * `onBanned` is given if the source is a revoked host. Only an enrolment stream is served then. Any other
   * stream is closed and reported through that function.
   */
  handleOpen(
    now: number,
    id: number,
    from: Address,
    reachedAt?: string,
    onBanned?: (now: number) => void,
  ): void {
    const { counts, streamActions, settings, fault } = this.#context;
    const isFull = this.#sessions.has(id) || fault?.('stream.busy') === true;
    const ticket = isFull ? 'busy' : this.#gate.enter(now, from.ip);
    if (typeof ticket === 'string') {
      counts.drop(`stream-${ticket}`);
      streamActions.push({ type: 'close', id });
      return;
    }
    const session = {
      id,
      isDialled: false,
      ticket,
      addr: from,
      request: undefined,
      undecided: { onBanned },
      encryptAs: 'known' as const,
      onAnswer: (later: number, message: StreamMessage) => this.#serve(later, id, from, message, reachedAt),
      // The peer notices by the end of the stream.
      onFailure: () => undefined,
    };
    this.#open(now, session, settings.label, settings.tcpTimeoutMs);
  }

  handleConnect(now: number, id: number): void {
    const session = this.#sessions.get(id);
    if (session?.request === undefined) return this.enrolment.handleConnect(id);
    if (this.#context.encryption?.isSilent === true) return this.#fail(now, session, NO_KEY_YET);
    session.onConnect?.();
    const { request } = session;
    this.#write(id, request, this.#context.settings.label, this.#requestEncryptor(session));
    if (request.type !== 'user') return;
    // There is no answer. The peer's end of the stream confirms that it has the bytes.
    session.isDone = true;
    this.#context.streamActions.push({ type: 'end', id });
  }

  handleData(now: number, id: number, bytes: Uint8Array): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return this.enrolment.handleData(now, id, bytes);
    // Ignore bytes after a complete message.
    if (session.isDone || bytes.length === 0 || this.#divert(now, session, bytes)) return;
    try {
      const message = this.#push(session, bytes);
      if (message !== undefined) this.#received(now, session, message);
      else if (this.#bufferedBytes > MAX_BUFFERED_BYTES)
        this.#fail(now, session, 'too many bytes in streams');
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.#context.counts.drop(`stream-${error.reason}`);
      if (error.reason === 'undecryptable' || error.reason === 'clear') this.#unopened(now, session);
      this.#refuse(session, error);
      this.#fail(now, session, error.message);
    }
  }

  /** Looks at the first byte of an accepted stream. True if the stream is not served as gossip. */
  #divert(now: number, session: Session, bytes: Uint8Array): boolean {
    const { id, addr, ticket, undecided } = session;
    if (undecided === undefined || ticket === undefined) return false;
    session.undecided = undefined;
    if (bytes[0] === ENROLMENT_MAGIC && this.enrolment.isServing) {
      session.timer.cancel();
      this.#sessions.delete(id);
      this.enrolment.accept(now, id, addr, ticket);
      this.enrolment.handleData(now, id, bytes.subarray(1));
      return true;
    }
    if (undecided.onBanned === undefined) return false;
    undecided.onBanned(now);
    this.close(id);
    return true;
  }

  /** Counts the buffered bytes even if parsing fails, because `#forget` subtracts them. */
  #push({ parser }: Session, bytes: Uint8Array): StreamMessage | undefined {
    const before = parser.bufferedBytes;
    try {
      return parser.push(bytes);
    } finally {
      this.#bufferedBytes += parser.bufferedBytes - before;
    }
  }

  handleEnd(now: number, id: number, error: string | undefined): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return this.enrolment.handleEnd(now, id, error);
    if (session.isDone && error === undefined) this.#forget(session);
    else this.#fail(now, session, error ?? 'the peer closed the stream early');
  }

  /**
   * Sends the only answer on an accepted stream. The stream stays open until the peer has read it, or until
   * the deadline.
   */
  answer(id: number, message: StreamMessage): void {
    const peerKey = this.#sessions.get(id)?.peerKey;
    // Send an unencrypted answer only to an unencrypted request. Where encryption is required, such requests
    // are refused earlier.
    const encryptor = peerKey && this.#context.encryption?.encryptorWith(peerKey);
    this.#write(id, message, NO_LABEL, encryptor);
    this.#context.streamActions.push({ type: 'end', id });
  }

  close(id: number): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return;
    this.#forget(session);
    this.#context.streamActions.push({ type: 'close', id });
  }

  #open(
    now: number,
    opened: Omit<Session, 'parser' | 'timer' | 'isDone' | 'peerKey'>,
    label: Uint8Array,
    timeoutMs: number,
  ): void {
    const { id } = opened;
    const timer = this.#context.timers.at(now + timeoutMs, (later) => {
      const late = this.#sessions.get(id);
      if (late === undefined) return;
      if (late.ticket !== undefined) this.#gate.silent(later, late.ticket);
      this.#fail(later, late, 'no answer in time');
    });
    const { encryption } = this.#context;
    const options = encryption?.streamOptions(this.#announcedAddr(opened), (key) => {
      session.peerKey = key;
    });
    const parser = new StreamParser(label, { ...options, known: this.#context.known });
    const session: Session = { ...opened, parser, timer, isDone: false, peerKey: undefined };
    this.#sessions.set(id, session);
  }

  /**
   * The peer's gossip address. An accepted stream has an ephemeral source port, so its peer is known only if
   * a single member has this IP address.
   */
  #announcedAddr({ isDialled, addr }: Pick<Session, 'isDialled' | 'addr'>): Address | undefined {
    return isDialled ? addr : this.#context.encryption?.memberAddr(addr);
  }

  #requestEncryptor({ encryptAs, addr }: Session): Encryptor | undefined {
    const { encryption } = this.#context;
    if (typeof encryptAs === 'object') return encryption?.encryptorWith(encryptAs);
    if (encryptAs === 'clear' && encryption?.isRequired !== true) return undefined;
    return encryptAs === 'known' ? encryption?.encryptorFor(addr) : encryption?.baseEncryptor();
  }

  #received(now: number, session: Session, message: StreamMessage): void {
    // Encryption may have become required after the stream was opened.
    if (session.peerKey === undefined && this.#context.encryption?.isRequired === true) {
      this.#context.counts.drop('stream-clear');
      return this.#fail(now, session, 'stream is not encrypted');
    }
    this.#context.counts.add(`${message.type}:in`);
    session.isDone = true;
    // Close first, because the callback may dial again.
    if (session.isDialled) this.close(session.id);
    session.onAnswer(now, message);
  }

  /**
   * Handles a stream that could not be decrypted. Its source address can't be forged, so muting it is safe.
   */
  #unopened(now: number, { ticket, addr }: Session): void {
    const { encryption } = this.#context;
    if (ticket !== undefined && encryption?.isSilent !== true) this.#gate.failed(now, ticket.ip);
    encryption?.reportUndecryptable(now, addr);
  }

  /**
   * memberlist sends every error to the peer. We report only that the peer encrypts and this host does not.
   */
  #refuse(session: Session, { reason }: WireError): void {
    if (session.isDialled || reason !== 'encrypted' || this.#context.encryption !== undefined) return;
    // This is memberlist's text, which operators may know.
    this.answer(session.id, {
      type: 'err',
      error: 'Remote state is encrypted and encryption is not configured',
    });
  }

  #write(id: number, message: StreamMessage, label: Uint8Array, encryptor?: Encryptor): void {
    const { counts, settings, streamActions } = this.#context;
    counts.add(`${message.type}:out`);
    const wrapping = { compress: settings.compress, encryptor, encryptLabel: settings.label };
    streamActions.push({ type: 'write', id, bytes: encodeStream(message, label, wrapping) });
  }

  #fail(now: number, session: Session, error: string): void {
    this.close(session.id);
    session.onFailure(now, error);
  }

  #forget(session: Session): void {
    session.timer.cancel();
    this.#bufferedBytes -= session.parser.bufferedBytes;
    this.#sessions.delete(session.id);
    if (session.ticket !== undefined) this.#gate.leave(session.ticket);
  }
}
