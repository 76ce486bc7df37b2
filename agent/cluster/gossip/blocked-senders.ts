/**
 * Reports gossip that keeps arriving from the blocked IP address of a revoked host.
 *
 * That gossip is dropped unread, so the sender is unknown. It may be the revoked host, or another host that
 * has been given the address. Only the operator can tell, so the fix covers both cases.
 */
import { isStandIn } from '../../../proto/stand-in.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { CUT_OFF, blockedAddress } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { someNames } from '../../platform/base/findings/limits.ts';
import { revokedFix } from '../keyring/key-mismatch.ts';

/** Gossip reports a sender at most every 30 seconds, so a longer silence means that it has stopped. */
const CURRENT_MS = 90_000;

export interface BlockedSendersOptions {
  readonly state: Pick<State, 'bans'> & {
    readonly identities: Pick<State['identities'], 'admitted' | 'pins' | 'usableKeyOf'>;
  };
  readonly swim: Pick<SwimNode, 'member'>;
}

interface Sender {
  readonly atMs: number;
  /** A single report is no problem: a running host sends until it learns of its revocation. */
  readonly isRepeated: boolean;
}

export class BlockedSenders {
  readonly #options: BlockedSendersOptions;
  /** By IP address. */
  readonly #senders = new Map<string, Sender>();

  constructor(options: BlockedSendersOptions) {
    this.#options = options;
  }

  /** Records that gossip from this IP address was dropped because of a revocation. */
  note(now: number, ip: string): void {
    for (const [each, { atMs }] of this.#senders) if (now - atMs >= CURRENT_MS) this.#senders.delete(each);
    // No other host is given the stand-in address of a revoked one.
    if (!isStandIn(ip)) this.#senders.set(ip, { atMs: now, isRepeated: this.#senders.has(ip) });
  }

  findings(now: number): Finding[] {
    const findings = this.#options.state.bans().flatMap(({ name, addr }) => {
      const sender = addr && this.#senders.get(addr.ip);
      if (addr === undefined || sender?.isRepeated !== true || now - sender.atMs >= CURRENT_MS) return [];
      return this.#findingOf(name, addr.ip) ?? [];
    });
    return limited(findings);
  }

  #findingOf(revoked: string, ip: string): Finding | undefined {
    const isClosed = this.#options.state.identities.admitted !== undefined;
    const absent = this.#absentMembers();
    // A token admits a new host at a blocked address, so only a member can be locked out of a closed cluster.
    if (isClosed && absent.length === 0) return undefined;
    const dropped = `gossip from ${ip} is dropped, because the revoked host ${revoked} had this address`;
    return {
      check: 'identity',
      severity: absent.length === 0 ? 'info' : 'warn',
      what:
        absent.length === 0
          ? dropped
          : `${dropped}; the sender may be a missing member: ${someNames(absent)}`,
      cure: revokedFix(revoked, isClosed),
      id: blockedAddress(ip),
      possibleCauses: CUT_OFF,
    };
  }

  /** Gossip soon forgets a host that has stopped, so the names come from the accepted keys. */
  #absentMembers(): string[] {
    const { state, swim } = this.#options;
    const { identities } = state;
    const names = identities.admitted?.keys() ?? Array.from(identities.pins(), ({ name }) => name);
    return [...names]
      .filter((name) => identities.usableKeyOf(name) !== undefined && !isUp(swim.member(name)))
      .sort();
  }
}
