/**
 * Lets a member find out how another member, the witness, sees it: the source address of its connection, and
 * whether a connection in the other direction arrives. A host behind 1:1 NAT learns its public address this
 * way.
 *
 *   asker → witness   ADDRESS_QUERY: the gossip port, and optionally the address to test instead of the
 *                     source address
 *   witness → asker   a second stream to that address, which ends after the handshake
 *   witness → asker   ADDRESS_REPORT: the source address, and whether the handshake succeeded
 *
 * The handshake proves the asker's identity key, so a router or another host that has the same private
 * address does not count.
 */
import type { Address } from '../env.ts';
import type { TunnelPsk } from '../tunnel/psk.ts';
import { Channel, outOfTurn } from './channel.ts';
import type { ChannelDeps, Conversation } from './channel.ts';
import type { AddressQuery, AddressReport, EnrolmentDeps, Host } from './interface.ts';
import type { Roster } from './roster.ts';

/** The most connections that this host tests for others at a time. */
const TESTS_MAX = 16;

export class AddressQueries {
  readonly #deps: EnrolmentDeps & ChannelDeps;
  readonly #roster: Roster;
  readonly #psk: TunnelPsk;
  #tests = 0;

  /** `psk` is that of the members. */
  constructor(deps: EnrolmentDeps & ChannelDeps, roster: Roster, psk: TunnelPsk) {
    this.#deps = deps;
    this.#roster = roster;
    this.#psk = psk;
  }

  /** Calls `onDone` once, without a report if the witness gave none. */
  ask(now: number, query: AddressQuery, onDone: (report?: AddressReport) => void): void {
    const { witness, addr, ip } = query;
    const { port } = this.#deps.swim.self.addr;
    const keyHex = this.#roster.view.members.get(witness)?.keyHex;
    const isDialled =
      keyHex !== undefined &&
      Channel.dial(now, this.#deps, { addr, keyHex, psk: this.#psk }, (channel) => ({
        first: () => ({ type: 'address-query', port, ip }),
        handleMessage: (_now, message) => {
          if (message.type !== 'address-report') throw outOfTurn(message);
          channel.end();
          onDone({ sourceIp: message.sourceIp, isReached: message.isReached });
        },
        handleFailure: () => onDone(),
      }));
    if (isDialled) this.#deps.onWake();
    else onDone();
  }

  /**
   * The conversation with a host that dialled with the members' psk. `other` handles it if its first message
   * is for a SYNC.
   */
  accept(channel: Channel, peer: Host, from: Address, other: () => Conversation): Conversation {
    let conversation: Conversation | undefined;
    let isTesting = false;
    return {
      handleMessage: (now, message) => {
        if (isTesting) throw outOfTurn(message);
        if (conversation !== undefined || (message.type !== 'address-query' && message.type !== 'done'))
          return (conversation ??= other()).handleMessage(now, message);
        if (message.type !== 'address-query' || !this.#roster.accepts(peer) || this.#tests >= TESTS_MAX)
          return channel.end();
        isTesting = true;
        const sourceIp = this.#deps.sourceOf?.(from.ip) ?? from.ip;
        this.#test(now, peer, { ip: message.ip ?? sourceIp, port: message.port }, (isReached) => {
          channel.send([{ type: 'address-report', sourceIp, isReached }]);
          channel.end();
        });
      },
      handleFailure: (now, error) => conversation?.handleFailure(now, error),
    };
  }

  #test(now: number, { keyHex }: Host, addr: Address, onDone: (isReached: boolean) => void): void {
    let isDone = false;
    const finish = (isReached: boolean): void => {
      if (isDone) return;
      isDone = true;
      this.#tests--;
      onDone(isReached);
    };
    this.#tests++;
    const isDialled = Channel.dial(now, this.#deps, { addr, keyHex, psk: this.#psk }, (channel) => ({
      first: () => {
        finish(true);
        return { type: 'done' };
      },
      handleMessage: () => channel.end(),
      handleFailure: () => finish(false),
    }));
    if (!isDialled) finish(false);
  }
}
