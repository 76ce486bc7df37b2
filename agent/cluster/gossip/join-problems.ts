import { dropOldest } from '../../../proto/maps.ts';
import type { Banned } from '../../../proto/swim/interface.ts';
import { NO_KEY_YET } from '../../../proto/swim/encryption.ts';
import { isVersionRefusal } from '../../../proto/swim/outdated-hosts.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { CAUSE, CUT_OFF, blockedAddress } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { setting } from '../../platform/base/setting.ts';
import { parseHostPort } from '../../platform/config/address.ts';
import { closedFix, revokedAt, revokedFix, unblockFix, unlessRevoked } from '../keyring/key-mismatch.ts';
import type { KeySource } from '../keyring/key-mismatch.ts';
import type { JoinResult } from './schemas.ts';
import { NEW_TOKEN } from '../../platform/base/invite-advice.ts';

/**
 * Explains why reachable hosts refuse to let this one join: mostly different keys or a blocked address, for
 * which the other side sends no error. The doctor's check of the seeds reports connections that do not open.
 */
const REPORTED_EVERY_MS = 10 * 60_000;
const MAX_PROBLEMS = 64;
/** Connection errors of node:net and of the transport's own timeout; `bind`: our own address is gone. */
const UNREACHABLE = /^(bind|connect) |timed out|no answer in time/;
const CLOSED = /closed the stream|connection (closed|reset)|ECONNRESET/;
const UNENCRYPTED = /encryption is not configured|stream is not encrypted/;
/** The error of proto/swim/exchange.ts, which is about the other host. */
const REVOKED = 'this host is revoked';
/**
 * A host that is alone repeats its attempts every few seconds. An older problem concerns an address that it
 * no longer tries.
 */
const CURRENT_MS = 60_000;

const MAY_BE_BLOCKED =
  'That host also closes the connection if a revoked host had this host\'s address; "overlayd doctor" there then prints the fix.';

/** A single failure is no problem: the other host may just have been stopped. */
const PROVEN_TIMES = 2;

interface Problem {
  readonly error: string;
  readonly times: number;
  readonly atMs: number;
  reportedMs: number;
}

interface Explanation {
  readonly what: string;
  readonly cure: string;
}

export class JoinProblems {
  readonly #keys: KeySource;
  readonly #log: Log;
  readonly #revoked: () => readonly Banned[];
  readonly #ownIp: () => string | undefined;
  /** By `IP:PORT`, oldest first. */
  readonly #problems = new Map<string, Problem>();

  constructor(
    keys: KeySource,
    log: Log,
    revoked: () => readonly Banned[] = () => [],
    ownIp: () => string | undefined = () => undefined,
  ) {
    this.#ownIp = ownIp;
    this.#revoked = revoked;
    this.#keys = keys;
    this.#log = log;
  }

  /** Records the outcome of an attempt; undefined: joined. */
  note(now: number, addr: string, error: string | undefined): void {
    const before = this.#problems.get(addr);
    // version-problems.ts reports a refusal of a version, also on a host that is not alone.
    if (error === undefined || error === NO_KEY_YET || UNREACHABLE.test(error) || isVersionRefusal(error)) {
      this.#problems.delete(addr);
      return;
    }
    const same = before?.error === error ? before : { times: 0, reportedMs: -Infinity };
    const problem = { error, times: same.times + 1, atMs: now, reportedMs: same.reportedMs };
    this.#problems.set(addr, problem);
    dropOldest(this.#problems, MAX_PROBLEMS);
    if (problem.times < PROVEN_TIMES || now - problem.reportedMs < REPORTED_EVERY_MS) return;
    problem.reportedMs = now;
    const { what, cure } = this.#explain(addr, error);
    this.#log.warn({ addr, error }, `${what}. ${cure}`);
  }

  findings(now: number = monotonicMs()): Finding[] {
    const proven = [...this.#problems].filter(
      ([, { times, atMs }]) => times >= PROVEN_TIMES && now - atMs < CURRENT_MS,
    );
    return proven.map(([addr, { error }]) => ({
      check: 'seed',
      severity: 'error',
      ...this.#causesOf(addr, error),
      ...this.#explain(addr, error),
    }));
  }

  /** Explains a failure to the user who asked to join this address. */
  describe(addr: string, error: string): JoinResult['errors'][number] {
    if (isVersionRefusal(error))
      return { addr, error, hint: '"overlayd doctor" names each host that needs an upgrade.' };
    if (!UNREACHABLE.test(error)) {
      const { what, cure } = this.#explain(addr, error);
      return { addr, error: what.replace(`${addr} `, 'it '), hint: cure };
    }
    const port = addr.slice(addr.lastIndexOf(':') + 1);
    const hint = `Check the address, that overlayd runs there, and that TCP and UDP ${port} are open between the hosts.`;
    return { addr, error: reasonOf(new Error(error)), hint };
  }

  #causesOf(addr: string, error: string): Pick<Finding, 'id' | 'possibleCauses'> {
    // That a seed is revoked does not explain why other hosts are unreachable.
    if (error === REVOKED)
      return { id: CAUSE.noSeed, possibleCauses: [...CUT_OFF, blockedAddress(ipOf(addr))] };
    const isBlocked = CLOSED.test(error) && this.#revokedHere() !== undefined;
    return { id: isBlocked ? CAUSE.excluded : CAUSE.refused, possibleCauses: CUT_OFF };
  }

  /** The name of the revoked host that had this host's IP address. */
  #revokedHere(): string | undefined {
    const ownIp = this.#ownIp();
    return ownIp === undefined ? undefined : revokedAt(ownIp, this.#revoked());
  }

  #explain(addr: string, error: string): Explanation {
    if (error === REVOKED) return this.#explainRevoked(addr);
    if (!CLOSED.test(error)) return this.#explainRefusal(addr, error);
    const revoked = this.#revokedHere();
    if (revoked !== undefined)
      return {
        what: `${addr} blocks this host's address ${this.#ownIp()}, because the revoked host ${revoked} had it`,
        cure: `To lift the block, ${unblockFix(revoked)}`,
      };
    // Only in a closed cluster can a blocked host fetch the revocations, and so rule out a block.
    const { what, cure } = this.#explainRefusal(addr, error);
    return { what, cure: this.#keys.isClosed ? cure : `${cure} ${MAY_BE_BLOCKED}` };
  }

  #explainRevoked(addr: string): Explanation {
    const name = revokedAt(ipOf(addr), this.#revoked());
    return {
      what:
        name === undefined
          ? `${addr} belongs to a revoked host, so this host does not join it`
          : `${addr} is blocked, because the revoked host ${name} had this address`,
      cure: revokedFix(name ?? 'NAME', this.#keys.isClosed),
    };
  }

  #explainRefusal(addr: string, error: string): Explanation {
    const ip = ipOf(addr);
    const revoked = this.#revoked();
    if (error === NO_KEY_YET)
      return {
        what: `${addr} was not contacted: this host is not admitted to a cluster`,
        cure: NEW_TOKEN,
      };
    if (this.#keys.isClosed && (UNENCRYPTED.test(error) || CLOSED.test(error)))
      return {
        what: `${addr} does not have the gossip key of this closed cluster`,
        cure: closedFix(ip, revoked),
      };
    if (UNENCRYPTED.test(error))
      return {
        what: `${addr} gossips without encryption, but this host has a keyring`,
        cure: unlessRevoked(
          'Give that host the same key file in its setting "keyring", and restart overlayd there.',
          ip,
          revoked,
        ),
      };
    if (!CLOSED.test(error))
      return {
        what: `${addr} does not let this host join: ${error}`,
        cure: 'If the two hosts run different versions, upgrade the older one.',
      };
    return this.#keys.isEncrypted
      ? {
          what: `${addr} closes the connection: it probably knows none of the gossip keys of this host`,
          cure: unlessRevoked(
            'Compare "overlayd keyring ls" on both hosts, and give both the same key file in the setting "keyring".',
            ip,
            revoked,
          ),
        }
      : {
          what: `${addr} closes the connection: its gossip is probably encrypted, and this host has no keyring`,
          cure:
            'Run "overlayd invite" on that host, and run the printed command on this host. If that cluster uses a keyring, ' +
            `copy the key file of the other hosts, set ${setting('keyring')} to the copy, and restart overlayd.`,
        };
  }
}

function ipOf(addr: string): string {
  return parseHostPort(addr, 0)?.host ?? addr;
}
