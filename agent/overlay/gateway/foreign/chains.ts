/**
 * Finds the firewall chain of another program that drops a packet. A packet must pass every base chain of
 * nftables and of legacy iptables, so overlayd's own ACCEPT rules cannot overrule such a chain.
 */
import { getOrInsert } from '../../../../proto/maps.ts';
import { NFT_HOOK, nftChains, nftGeneration, nftRules } from '../../../platform/io/netfilter/nft-ruleset.ts';
import type { NftChain, NftRule } from '../../../platform/io/netfilter/nft-ruleset.ts';
import { legacyChainName, legacyRule, legacyTables } from '../../../platform/io/netfilter/xtables.ts';
import type { LegacyRule, LegacyTable } from '../../../platform/io/netfilter/xtables.ts';
import { nftTableOf } from '../iptables.ts';
import { evaluateRule } from './nft-rule.ts';
import { isCertainlyDropped, matchExtension } from './probe.ts';
import type { Action, Probe, Step } from './probe.ts';

export interface Blocker {
  readonly family: 4 | 6;
  /** The base chain. Legacy iptables has only the name of a chain in its table `filter`. */
  readonly chain: NftChain | 'INPUT' | 'FORWARD';
  /** The chains that the rules have called for the packet, in order. They show which program wrote them. */
  readonly called: readonly string[];
}

const FORWARD_HOOKS: readonly (number | undefined)[] = [
  NFT_HOOK.prerouting,
  NFT_HOOK.forward,
  NFT_HOOK.postrouting,
];
const LEGACY_VERDICTS: Readonly<Record<number, Action>> = { [-1]: 'drop', [-5]: 'return' };

/** A snapshot of the rules of one address family. Chains are read when a probe first enters them. */
export class ForeignChains {
  readonly #family: 4 | 6;
  readonly #chains: readonly NftChain[];
  readonly #legacy: LegacyTable | undefined;
  readonly #rules = new Map<string, readonly NftRule[]>();

  /** Throws OverlaydError. */
  constructor(family: 4 | 6) {
    const families = nftGeneration() === undefined ? [] : (['inet', nftTableOf(family, '').family] as const);
    this.#family = family;
    this.#chains = families.flatMap(nftChains).filter(({ type }) => type === 'filter');
    this.#legacy = legacyTables(family)?.find(({ name }) => name === 'filter');
  }

  /** The chain that drops the first packet of a connection, or its reply. Throws OverlaydError. */
  blocker(first: Required<Pick<Probe, 'to' | 'connection'>> & Probe): Blocker | undefined {
    const { family, protocol, from, to, source, destination, connection } = first;
    const reply: Probe = {
      family,
      protocol,
      from: to,
      to: from,
      ...(destination !== undefined && { source: destination }),
      ...(source !== undefined && { destination: source }),
      connection: { ...connection, isReply: true },
    };
    return this.#find(FORWARD_HOOKS, 'FORWARD', first) ?? this.#find(FORWARD_HOOKS, 'FORWARD', reply);
  }

  /** The chain that drops a packet for a socket of this host. Throws OverlaydError. */
  inputBlocker(probe: Probe): Blocker | undefined {
    return this.#find([NFT_HOOK.input], 'INPUT', probe);
  }

  #find(hooks: typeof FORWARD_HOOKS, builtIn: 'INPUT' | 'FORWARD', probe: Probe): Blocker | undefined {
    const family = this.#family;
    for (const chain of this.#chains) {
      const called = hooks.includes(chain.hook) ? this.#trace(chain, probe) : undefined;
      if (called !== undefined) return { family, chain, called };
    }
    const hook = builtIn === 'INPUT' ? NFT_HOOK.input : NFT_HOOK.forward;
    const called = this.#legacy && traceLegacy(this.#legacy, hook, probe);
    return called && { family, chain: builtIn, called };
  }

  #trace(chain: NftChain, packet: Probe): string[] | undefined {
    // At the other hooks, NAT and connection tracking may or may not have been applied.
    const { family, from, protocol } = packet;
    const isTranslated = chain.hook === NFT_HOOK.forward || chain.hook === NFT_HOOK.input;
    const probe = isTranslated ? packet : { family, from, protocol };
    return callsBeforeDrop(chain.name, chain.dropsByDefault, (name) => this.#steps(chain, name, probe));
  }

  *#steps(table: NftChain, chain: string, probe: Probe): Iterable<Step> {
    const key = `${table.family} ${table.table} ${chain}`;
    for (const rule of getOrInsert(this.#rules, key, () => nftRules(table, chain))) {
      const step = evaluateRule(table, rule, probe);
      if (step !== undefined) yield step;
    }
  }
}

/** The chains that are called on the way to a certain drop; undefined if the packet may pass. */
function callsBeforeDrop(
  start: string,
  dropsByDefault: boolean,
  stepsOf: (chain: string) => Iterable<Step>,
): string[] | undefined {
  const called: string[] = [];
  function* noted(chain: string): Iterable<Step> {
    for (const step of stepsOf(chain)) {
      if (step.isCertain && typeof step.action === 'object') called.push(step.action.chain);
      yield step;
    }
  }
  return isCertainlyDropped(start, dropsByDefault, noted) ? called : undefined;
}

/**
 * Legacy chains are named by their offset. The last rule of each chain is its policy, or an unconditional
 * RETURN.
 */
function traceLegacy(table: LegacyTable, hook: number, probe: Probe): string[] | undefined {
  const ruleAt = (offset: number): LegacyRule => legacyRule(probe.family, table, offset);
  function* steps(chain: string): Iterable<Step> {
    for (let at = Number(chain); at < table.bytes.length;) {
      const rule = ruleAt(at);
      const action = legacyAction(rule);
      const matches = rule.matches.map(({ name, revision, data }) =>
        matchExtension(name, revision, data, probe),
      );
      if (
        action !== undefined &&
        rule.fits(probe.from, probe.to ?? '', probe.protocol) &&
        !matches.includes('no')
      )
        yield { isCertain: !rule.hasAddresses && !matches.includes('maybe'), action };
      at = rule.next;
    }
  }
  const { start, policy } = table.builtIn(hook);
  const called = callsBeforeDrop(String(start), legacyAction(ruleAt(policy)) === 'drop', steps);
  return called?.map((offset) => legacyChainName(table, Number(offset)));
}

function legacyAction({ target, verdict, next, isGoto }: LegacyRule): Action | undefined {
  if (target !== '') return ({ REJECT: 'drop', NFQUEUE: 'accept' } as const)[target];
  if (verdict < 0) return LEGACY_VERDICTS[verdict] ?? 'accept';
  // A rule without a target continues with the next one.
  return verdict === next ? undefined : { chain: String(verdict), isGoto };
}
