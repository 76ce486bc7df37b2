/**
 * The newcomer's side of a JOIN: asks the issuers of a token in turn, until one admits this host or refuses
 * the token.
 *
 * The next issuer is asked after a second even if the previous one has not answered, so that a host that is
 * switched off causes no long delay. The newcomer first asks for a survey of the cluster's networks, and uses
 * the token only if it has no objection because of its own networks.
 */
import { WireError } from '../bytes.ts';
import { CAPABILITY, decodeMeta, hasCapability } from '../swim/meta.ts';
import type { TunnelPsk } from '../tunnel/psk.ts';
import { isFounding } from './admission.ts';
import type { Admission } from './admission.ts';
import { Channel, outOfTurn } from './channel.ts';
import type { ChannelDeps, Conversation } from './channel.ts';
import type { EnrolmentDeps, JoinStatus, Objection, Refusal } from './interface.ts';
import { ListReader } from './lists.ts';
import type { JoinMessage, Message } from './messages.ts';
import type { Lists } from './roster.ts';
import { messageOf } from './sync.ts';
import { errorOf } from './syncs.ts';
import type { Syncs } from './syncs.ts';
import { idText, tokenPsk } from './token.ts';
import type { Issuer, Token } from './token.ts';

export interface Welcome {
  readonly issuer: Issuer;
  /** The key of the host at the issuer's address: that of a forwarding worker, or of the issuer itself. */
  readonly reachedKeyHex: string;
  readonly founding: Admission;
  readonly lists: Lists;
  readonly keys: Uint8Array;
  readonly survey: readonly Uint8Array[];
}

export interface JoiningParts {
  readonly deps: EnrolmentDeps & ChannelDeps;
  /** Defined if this host is in the token's cluster already, and a SYNC may make the token unnecessary. */
  readonly syncs: () => Syncs | undefined;
  /** The number of this host's checkpoint, or 0. Defined if this host is in the token's cluster already. */
  readonly formerCheckpoint: () => number | undefined;
  /** Whether this host knows that a key is a worker's, whose answers to a token do not count. */
  readonly isWorker: (keyHex: string) => boolean;
  /** Enters the cluster. If it throws, the attempt has failed and is repeated. */
  readonly onWelcome: (now: number, welcome: Welcome) => void;
}

interface Attempt {
  readonly issuer: Issuer;
  isRunning: boolean;
  /** The issuer does not know this host as a member. */
  needsToken: boolean;
  error: string | undefined;
  /** The attempt at the address to which the issuer may have moved. */
  moved?: Attempt;
  /** Until this time, that attempt may still make the error void. */
  graceUntilMs?: number | undefined;
}

const FAST_EVERY_MS = 1_000;
const FAST_ATTEMPTS = 30;
const SLOW_EVERY_MS = 5_000;
const MOVED_GRACE_MS = 1_500;
/** The refusals after which the attempts continue, each with its error. */
const TEMPORARY: Partial<Record<Refusal['reason'], string>> = {
  unavailable: 'the host cannot admit others at the moment',
  // Until 0.10.0: only an issuer of 0.8.0 sends this refusal.
  'older-members': 'the token admits workers, but the issuer does not know the version of HOST',
  'name-pending': 'an ephemeral host still has this name',
};

const attemptWith = (issuer: Issuer): Attempt => ({
  issuer,
  isRunning: false,
  needsToken: false,
  error: undefined,
});

export class Joining {
  readonly #clusterPrefix: string;
  readonly #isReusable: boolean;
  readonly #parts: JoiningParts;
  readonly #psk: TunnelPsk;
  #attempts: readonly Attempt[];
  #count = 0;
  #nextMs = 0;
  #refusal: Refusal | undefined;
  #objection: Objection | undefined;
  #isStopped = false;

  constructor(parts: JoiningParts, token: Token) {
    this.#clusterPrefix = token.clusterPrefix;
    this.#isReusable = token.isReusable;
    this.#parts = parts;
    this.#psk = tokenPsk(parts.deps.crypto, token.secret);
    this.#attempts = token.issuers.map(attemptWith);
  }

  /** undefined when this host has been admitted, or has stopped asking. */
  get status(): JoinStatus | undefined {
    if (this.#isStopped) return undefined;
    const issuers = this.#attempts.map(({ issuer, error, moved, graceUntilMs }) => ({
      addr: issuer.addr,
      error: moved?.isRunning === true && graceUntilMs !== undefined ? undefined : error,
    }));
    const isNamePending = issuers.some(({ error }) => error === TEMPORARY['name-pending']);
    const [refusal, objection] = [this.#refusal, this.#objection];
    return {
      tokenId: idText(this.#psk.id),
      clusterPrefix: this.#clusterPrefix,
      isReusable: this.#isReusable,
      issuers,
      refusal,
      objection,
      isNamePending,
    };
  }

  stop(): void {
    this.#isStopped = true;
  }

  nextDeadline(): number {
    return this.#isStopped || this.#refusal !== undefined ? Infinity : this.#nextMs;
  }

  run(now: number): void {
    if (now < this.nextDeadline()) return;
    this.#nextMs = now + (this.#count < FAST_ATTEMPTS ? FAST_EVERY_MS : SLOW_EVERY_MS);
    for (const each of this.#attempts)
      if (now >= (each.graceUntilMs ?? Infinity)) each.graceUntilMs = undefined;
    const attempt = this.#attempts[this.#count++ % this.#attempts.length]!;
    if (attempt.isRunning) return;
    const syncs = attempt.needsToken ? undefined : this.#parts.syncs();
    if (syncs === undefined) this.#ask(now, attempt);
    else this.#synchronise(now, attempt, syncs);
  }

  #synchronise(now: number, attempt: Attempt, syncs: Syncs): void {
    const { addr } = attempt.issuer;
    // A worker forwards only the streams of newcomers, and answers a SYNC itself.
    const keyHex = syncs.workerAt(addr) ?? attempt.issuer.keyHex;
    if (!syncs.mayDial(keyHex)) attempt.error = 'the issuer of the token is revoked, or is this host';
    attempt.isRunning = syncs.start(now, keyHex, addr, 0, (_later, outcome) => {
      attempt.isRunning = false;
      attempt.error = errorOf(outcome);
      attempt.needsToken = outcome.type === 'refused';
      if (outcome.type === 'agreed') this.stop();
    });
  }

  #ask(now: number, attempt: Attempt): void {
    const { deps, isWorker } = this.#parts;
    if (isWorker(attempt.issuer.keyHex)) {
      attempt.error = 'the host has been demoted since it created the token';
      return;
    }
    const to = { ...attempt.issuer, psk: this.#psk };
    attempt.isRunning = Channel.dial(now, deps, to, (channel) => this.#converse(channel, attempt));
    if (!attempt.isRunning) attempt.error = 'the token contains an invalid key';
    deps.onWake();
  }

  /** A handshake at the other address proves that the issuer is there. A failure there is not reported. */
  #askMoved(now: number, attempt: Attempt): void {
    const addr = this.#parts.deps.movedAddress?.(attempt.issuer.addr);
    if (addr === undefined || attempt.moved?.isRunning === true) return;
    // An error that has been reported once must stay visible.
    attempt.graceUntilMs = attempt.moved === undefined ? now + MOVED_GRACE_MS : undefined;
    this.#ask(now, (attempt.moved = attemptWith({ ...attempt.issuer, addr })));
  }

  #converse(channel: Channel, attempt: Attempt): Conversation & { first(): Message } {
    let reader: ListReader | undefined;
    let hasHandshake = false;
    let reachedKeyHex = attempt.issuer.keyHex;
    const { networks, swim } = this.#parts.deps;
    const survey: Uint8Array[] = [];
    let isSurveying = networks !== undefined;
    const formerCheckpoint = this.#parts.formerCheckpoint();
    const join: JoinMessage = {
      type: 'join',
      version: decodeMeta(swim.self.meta)?.version,
      ...(hasCapability(swim.self, CAPABILITY.node) && { needsAdmin: true }),
      ...(formerCheckpoint !== undefined && { formerCheckpoint }),
    };
    const finish = (error: string | undefined): void => {
      channel.end();
      attempt.isRunning = false;
      attempt.error = error;
    };
    return {
      first: () => {
        hasHandshake = true;
        this.#attempts = this.#attempts.map((each) => (each.moved === attempt ? attempt : each));
        return { ...join, ...(networks !== undefined && { wantsSurvey: true }) };
      },
      handleMessage: (now, message) => {
        if (this.#isStopped) finish(undefined);
        else if (isSurveying && message.type === 'survey') survey.push(message.bytes);
        else if (isSurveying && message.type === 'end') {
          isSurveying = false;
          this.#objection = networks?.check(survey);
          channel.send([this.#objection === undefined ? join : { type: 'done' }]);
          if (this.#objection !== undefined) finish(this.#objection.what);
        } else if (!isSurveying && reader === undefined && message.type === 'welcome')
          reader = new ListReader(this.#parts.deps, undefined);
        else if (reader === undefined && message.type === 'refused') {
          finish(TEMPORARY[message.refusal.reason]?.replace('HOST', message.refusal.detail));
          this.#handleRefusal(now, attempt.issuer, message.refusal);
        } else if (reader !== undefined && message.type === 'forwarder') reachedKeyHex = message.keyHex;
        else if (reader !== undefined && message.type === 'keys')
          finish(
            this.#enter(now, {
              issuer: attempt.issuer,
              reachedKeyHex,
              lists: reader.finish(),
              keys: message.bytes,
              survey,
            }),
          );
        else if (reader?.take(message) !== true) throw outOfTurn(message);
      },
      handleFailure: (now, error) => {
        const isRejected = !hasHandshake && /closed|reset/i.test(error);
        finish(isRejected ? 'the host at this address does not know the token' : error);
        if (!hasHandshake && !this.#isStopped) this.#askMoved(now, attempt);
      },
    };
  }

  #handleRefusal(now: number, { addr }: Issuer, refusal: Refusal): void {
    if (refusal.reason in TEMPORARY || this.#refusal !== undefined) return;
    this.#refusal = refusal;
    this.#parts.deps.onEvent(now, { type: 'join-refused', addr, refusal });
  }

  /** Returns the error, if there is one. */
  #enter(now: number, welcome: Omit<Welcome, 'founding'>): string | undefined {
    const [founding] = welcome.lists.admissions;
    if (
      founding === undefined ||
      !isFounding(founding) ||
      !founding.clusterId.startsWith(this.#clusterPrefix)
    )
      throw new WireError('the host belongs to another cluster than the token');
    try {
      this.#parts.onWelcome(now, { ...welcome, founding });
      return undefined;
    } catch (error) {
      return messageOf(error);
    }
  }
}
