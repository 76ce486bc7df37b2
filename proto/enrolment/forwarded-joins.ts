/**
 * Lets an administrator behind a router admit hosts through a reachable worker.
 *
 * The token has the administrator's key and the worker's address. The first bytes of a stream name the
 * invitation (channel.ts), so the worker forwards the stream through the inviter's uplink. It never has the
 * token's secret, and so can neither read the stream nor admit a host.
 */
import { toHex } from '../bytes.ts';
import type { Address } from '../env.ts';
import { isStandIn } from '../stand-in.ts';
import type { ByteStream, StreamReader } from '../swim/enrolment-streams.ts';
import { isUp } from '../swim/peer.ts';
import { NO_BYTES, concat } from '../tunnel/crypto.ts';
import type { ChannelDeps } from './channel.ts';
import type { EnrolmentDeps, Host } from './interface.ts';
import type { Roster } from './roster.ts';

/** The position of the psk id, after the length of the first frame. */
const ID_START = 2;
const ID_END = 6;
const FORWARDED_MAX = 16;
/** A newcomer sends a handshake and two short messages. Anybody could otherwise fill the uplink. */
const FROM_NEWCOMER_MAX_BYTES = 2_048;

/** The workers through which a newcomer can reach this host. Empty unless this host is behind a router. */
export function forwardersOf({ swim }: EnrolmentDeps, { view }: Roster): (Host & { addr: Address })[] {
  if (!isStandIn(swim.self.addr.ip)) return [];
  return [...view.members.values()].flatMap(({ name, keyHex, grant, isEphemeral }) => {
    const member = swim.member(name);
    const isFit = grant !== undefined && !isEphemeral && isUp(member) && !isStandIn(member!.addr.ip);
    return isFit ? { name, keyHex, addr: member!.addr } : [];
  });
}

export class ForwardedJoins {
  readonly #deps: EnrolmentDeps & ChannelDeps;
  readonly #roster: Roster;
  #count = 0;

  constructor(deps: EnrolmentDeps & ChannelDeps, roster: Roster) {
    this.#deps = deps;
    this.#roster = roster;
  }

  /** The reader of an accepted stream. `acceptHere` provides it if the stream is for this host. */
  accept(stream: ByteStream, acceptHere: () => StreamReader): StreamReader {
    const { view, self } = this.#roster;
    if (!view.isWorker(self.keyHex)) return acceptHere();
    let head: Uint8Array = NO_BYTES;
    let reader: StreamReader | undefined;
    return {
      handleData: (now, bytes) => {
        if (reader !== undefined) return reader.handleData(now, bytes);
        head = concat(head, bytes);
        if (head.length < ID_END) return;
        const inviter = this.#inviterOf(toHex(head.subarray(ID_START, ID_END)));
        if (inviter !== undefined && this.#count >= FORWARDED_MAX) {
          this.#deps.counters.drop('busy');
          return stream.end();
        }
        reader = inviter === undefined ? acceptHere() : this.#forward(now, stream, inviter);
        reader.handleData(now, head);
      },
      handleFailure: (now, error) => reader?.handleFailure(now, error),
    };
  }

  /** A demoted host still has the secrets of its cancelled tokens, and refuses those itself. */
  #inviterOf(invitationId: string): Address | undefined {
    const { ledger, view } = this.#roster;
    const invitation = ledger.invitations.get(invitationId);
    if (invitation === undefined || invitation.secret !== undefined) return undefined;
    const addr = this.#deps.swim.member(view.nameOf(invitation.inviterKeyHex))?.addr;
    return addr !== undefined && isStandIn(addr.ip) ? addr : undefined;
  }

  #forward(now: number, newcomer: ByteStream, to: Address): StreamReader {
    const { swim, counters, onWake } = this.#deps;
    let inviter!: ByteStream;
    let [isOver, hasAnswer, sentBytes] = [false, false, 0];
    /** An abort counts against the newcomer's address, as a wrong token does on the inviter. */
    const finish = (later: number, isAborted: boolean): void => {
      if (isOver) return;
      isOver = true;
      this.#count--;
      inviter.end();
      if (isAborted) newcomer.abort(later);
      else newcomer.end();
      onWake();
    };
    const copy = (stream: ByteStream, bytes: Uint8Array): void => {
      stream.write(Uint8Array.from(bytes));
      onWake();
    };
    this.#count++;
    counters.add('join:forwarded');
    swim.enrolmentStreams.dial(now, to, (stream) => {
      inviter = stream;
      return {
        handleData: (_now, bytes) => {
          hasAnswer = true;
          copy(newcomer, bytes);
        },
        handleFailure: (later) => finish(later, !hasAnswer),
      };
    });
    return {
      handleData: (later, bytes) => {
        sentBytes += bytes.length;
        if (sentBytes > FROM_NEWCOMER_MAX_BYTES) finish(later, true);
        else copy(inviter, bytes);
      },
      handleFailure: (later) => finish(later, false),
    };
  }
}
