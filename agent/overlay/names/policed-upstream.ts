/**
 * Applies network policy to the DNS queries that a container sends to outside servers. It refuses the names
 * that the container's egress rules do not allow, and gives the addresses of all responses to policy before
 * the container gets them. They count for the queried name, so the target of a CNAME needs no rule.
 *
 * Some clients ask for that target themselves. Their query counts for the alias if it follows soon, and a TTL
 * of 0 keeps them from remembering the CNAME for longer, such as over a restart of the daemon.
 *
 * Docker's resolver must not supply addresses for a rule. Its responses cross the container's own loopback
 * interface, where a raw socket can forge them. Queries that match a rule therefore leave from the host.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isStandardQuery } from '../../../proto/names/forwarding.ts';
import type { Match } from '../../../proto/names/lookup.ts';
import {
  RCODE,
  TYPE,
  clearCnameTtls,
  readAddresses,
  readQuestion,
  readTargets,
  writeFailure,
} from '../../../proto/names/message.ts';
import type { TargetRecord } from '../../../proto/names/message.ts';
import { filteringPolicy, judgeName } from '../../../proto/policy/dns-rules.ts';
import { isDnsName } from '../../../proto/policy/rules.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { PolicedEndpoint, PolicyEnforcer } from '../policy/interface.ts';
import type { Forwarder, Gate, QueryRouter, Route, Upstream } from './container-queries.ts';
import { turnAt } from './query-gate.ts';

export interface PolicedUpstreamOptions {
  readonly policy: Pick<PolicyEnforcer, 'lookups' | 'lookupsApplied'>;
  /** The container's endpoints on networks with a mode. */
  readonly endpoints: () => readonly PolicedEndpoint[];
  /** Looks a name up on the container's networks. */
  readonly match: (name: string) => Match | undefined;
  /** Gets the queries that match a rule. */
  readonly fromHost: Upstream;
  /** Gets all others that may leave. */
  readonly usual: Upstream;
  readonly onDenied: (endpoint: PolicedEndpoint, name: string) => void;
}

interface ReadQuery {
  /** Empty if no rule can contain the name, or if the query is more than a lookup. */
  readonly name: string;
  /** One of the container's networks has the name. */
  readonly isLocal: boolean;
  /** The runtime's resolver answers the query itself, for a container on a bridge. */
  readonly isForBridge: boolean;
}

/** A record in the response for `name`. */
interface Referral extends TargetRecord {
  readonly name: string;
  readonly untilMs: number;
}

/** The latest referrals of a container are kept for this long. */
const REFERRAL_MS = 60_000;
const REFERRALS_MAX = 64;
/** The queries of a pending container wait this long. Most DNS clients give up after 5 s. */
const PENDING_MS = 4_000;
const PENDING_CHECK_MS = 10;
const PENDING_CHECKS = 25;
/** Docker's resolver answers these types for the containers on its bridges, and forwards all others. */
const BRIDGE_TYPES: readonly number[] = [TYPE.a, TYPE.aaaa, TYPE.mx];
const RECENT_DENIALS = 8;
/** A larger response waits for the rate limit, and each further two addresses count as a query. */
const SMALL_RESPONSE_BYTES = 256;
const BYTES_PER_QUERY = 32;

export class PolicedUpstream implements QueryRouter {
  readonly #options: PolicedUpstreamOptions;
  #waiting: Promise<void> | undefined;
  #denied: readonly string[] = [];
  #referrals: readonly Referral[] = [];

  constructor(options: PolicedUpstreamOptions) {
    this.#options = options;
  }

  accepts(query: Uint8Array): boolean {
    return this.#options.usual.accepts(query);
  }

  route(query: Uint8Array, sinceMs: number): Route {
    const { usual, fromHost } = this.#options;
    const endpoints = this.#options.endpoints();
    if (endpoints.length === 0) return usual;
    const { name, isLocal, isForBridge } = this.#read(query);
    if (isForBridge) return usual;
    const verdict = judgeName(endpoints, name);
    const isNamed = (other: string): boolean => judgeName(endpoints, other) === 'named';
    const mayResolve = verdict === 'named' || verdict === 'open';
    const aliases = this.#referringTo(name, TYPE.cname, sinceMs).filter(isNamed);
    // The log needs the name of a service for a suggestion. A rule for that name does not cover its targets.
    const services = this.#referringTo(name, TYPE.srv, sinceMs).filter((each) => !isNamed(each));
    const names = [...aliases, ...(mayResolve ? [...services, name] : [])];
    if (verdict === 'named' || aliases.length > 0) return this.#learning(fromHost, names);
    if (verdict === 'open') return name === '' ? usual : this.#learning(usual, names);
    if (verdict === 'pending' && monotonicMs() < sinceMs + PENDING_MS)
      return (this.#waiting ??= this.#waitForRules());
    if (!isLocal) this.#report(endpoints, name);
    if (verdict !== 'denied') return writeFailure(query);
    // NXDOMAIN would deny the addresses of a container's name too.
    if (isLocal) return writeFailure(query, RCODE.noError);
    // REFUSED would make musl give up before it has tried all search domains.
    return writeFailure(query, RCODE.nameError);
  }

  /** The names whose recent responses had a record of this type for `target`. */
  #referringTo(target: string, type: number, nowMs: number): string[] {
    const found = this.#referrals.filter(
      (each) => each.target === target && each.type === type && nowMs < each.untilMs,
    );
    return [...new Set(found.map(({ name }) => name))];
  }

  /** Forwards through `upstream`, and counts the response for each of the names. */
  #learning(upstream: Forwarder, names: readonly string[]): Forwarder {
    return {
      forwardUdp: (query, respond, gate) => {
        // Forwarding may overwrite the query's ID.
        const failure = writeFailure(query);
        const learn = async (response: Uint8Array): Promise<void> =>
          respond((await this.#learn(names, response, gate)) ? response : failure);
        return upstream.forwardUdp(query, (response) => void learn(response), gate);
      },
      forwardTcp: async (query, signal, gate) => {
        const response = await upstream.forwardTcp(query, signal, gate);
        return (await this.#learn(names, response, gate)) ? response : writeFailure(query);
      },
    };
  }

  #read(query: Uint8Array): ReadQuery {
    const question = readQuestion(query);
    if (typeof question === 'string' || !isStandardQuery(query))
      return { name: '', isLocal: false, isForBridge: false };
    const name = question.name.toLowerCase();
    const match = this.#options.match(question.name);
    return {
      name: isDnsName(name) ? name : '',
      isLocal: match !== undefined,
      isForBridge: match === 'upstream' && BRIDGE_TYPES.includes(question.type),
    };
  }

  /** Resolves to false if the container could not reach an address of the response that its rules allow. */
  async #learn(names: readonly string[], response: Uint8Array, gate: Gate): Promise<boolean> {
    const { policy, endpoints } = this.#options;
    if (response.length > SMALL_RESPONSE_BYTES && !(await turnFor(response, gate))) return false;
    const [first, ...others] = endpoints();
    if (first === undefined) return true;
    const named = names.filter((name) => judgeName([first, ...others], name) === 'named');
    if (named.length > 0) clearCnameTtls(response);
    const untilMs = monotonicMs() + REFERRAL_MS;
    const referrals = readTargets(response, REFERRALS_MAX)
      .filter(({ target }) => isDnsName(target))
      .flatMap((record) =>
        (record.type === TYPE.cname ? named : names).map((name) => ({ ...record, name, untilMs })),
      );
    this.#referrals = [...referrals, ...this.#referrals].slice(0, REFERRALS_MAX);
    const records = readAddresses(response);
    if (records.length === 0) return true;
    const added = names.map((name) => policy.lookups.learn([first, ...others], name, records));
    for (const count of added) gate.charge(count ?? records.length);
    // A known address may be on its way too, because another query has just added it.
    if (named.length > 0) await policy.lookupsApplied();
    return !added.includes(undefined);
  }

  /** Resolves soon after the rules have arrived, and in any case after a short time. */
  async #waitForRules(): Promise<void> {
    for (let checks = 0; checks < PENDING_CHECKS; checks++) {
      await sleep(PENDING_CHECK_MS, undefined, { ref: false });
      if (judgeName(this.#options.endpoints(), '') !== 'pending') break;
    }
    this.#waiting = undefined;
  }

  /** Leaves out reverse lookups, and the repetitions of a query with a search domain appended. */
  #report(endpoints: readonly PolicedEndpoint[], name: string): void {
    if (name === '' || /\.(in-addr|ip6)\.arpa$/.test(name)) return;
    if (this.#denied.some((earlier) => name.startsWith(`${earlier}.`))) return;
    this.#denied = [name, ...this.#denied.filter((earlier) => earlier !== name)].slice(0, RECENT_DENIALS);
    this.#options.onDenied(filteringPolicy(endpoints)!, name);
  }
}

/**
 * Hundreds of responses with thousands of addresses each can arrive at once, and would stall the main thread.
 * Resolves to false if the container's queue is full.
 */
function turnFor(response: Uint8Array, gate: Gate): Promise<boolean> {
  return turnAt(gate, () =>
    gate.charge(Math.floor((response.length - SMALL_RESPONSE_BYTES) / BYTES_PER_QUERY)),
  );
}
