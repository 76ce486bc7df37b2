/**
 * Finds the firewall chain of another program that drops the traffic of containers. A packet must pass every
 * base chain of nftables and of legacy iptables, so overlayd's own ACCEPT rules cannot overrule such a chain.
 */
import { getOrInsert } from '../../../../proto/maps.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import { NFT_HOOK, nftChains, nftGeneration, nftRules } from '../../../platform/io/nft-ruleset.ts';
import type { NftChain, NftRule } from '../../../platform/io/nft-ruleset.ts';
import { legacyRule, legacyTables } from '../../../platform/io/xtables.ts';
import type { LegacyRule, LegacyTable } from '../../../platform/io/xtables.ts';
import { iptablesProgram, nftTableOf } from '../iptables.ts';
import { MOVE_DEFAULT } from '../overruled.ts';
import { evaluateRule } from './nft-rule.ts';
import { isCertainlyDropped, matchExtension } from './probe.ts';
import type { Action, Probe, Step } from './probe.ts';

export interface Blocker {
  /** The name of the chain as it appears in a message. */
  readonly chain: string;
  readonly fix: string;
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
    for (const probe of [first, reply]) {
      const chain = this.#chains.find(
        (each) => FORWARD_HOOKS.includes(each.hook) && this.#drops(each, probe),
      );
      if (chain !== undefined) return this.#describe(chain);
      if (this.#legacy !== undefined && legacyDrops(this.#legacy, probe)) return legacyBlocker(family);
    }
    return undefined;
  }

  /** The nftables chain that drops a redirected packet for a socket of this host. Throws OverlaydError. */
  inputBlocker(probe: Probe): Blocker | undefined {
    const chain = this.#chains.find((each) => each.hook === NFT_HOOK.input && this.#drops(each, probe));
    if (chain === undefined) return undefined;
    const blocker = this.#describe(chain);
    if (chain.table === 'firewalld') return blocker;
    const rule = `${chain.family} ${chain.table} ${chain.name} iifname ${HOST_LINK} ct status dnat meta l4proto '{ udp, tcp }' ct original proto-dst 53 accept`;
    return {
      ...blocker,
      fix: `Run "nft insert rule ${rule}", and add the rule to the configuration of that firewall.`,
    };
  }

  #drops(chain: NftChain, packet: Probe): boolean {
    // At the other hooks, NAT and connection tracking may or may not have been applied.
    const { family, from, protocol } = packet;
    const isTranslated = chain.hook === NFT_HOOK.forward || chain.hook === NFT_HOOK.input;
    const probe = isTranslated ? packet : { family, from, protocol };
    return isCertainlyDropped(chain.name, chain.dropsByDefault, (name) => this.#steps(chain, name, probe));
  }

  *#steps(table: NftChain, chain: string, probe: Probe): Iterable<Step> {
    const key = `${table.family} ${table.table} ${chain}`;
    for (const rule of getOrInsert(this.#rules, key, () => nftRules(table, chain))) {
      const step = evaluateRule(table, rule, probe);
      if (step !== undefined) yield step;
    }
  }

  #describe({ family, table, name }: NftChain): Blocker {
    const chain = `the nftables chain "${family} ${table} ${name}"`;
    if (table === 'firewalld') {
      const fix = `firewall-cmd --permanent --zone=trusted --change-interface=${HOST_LINK}; firewall-cmd --reload`;
      return { chain: 'firewalld', fix };
    }
    if (family !== 'inet' && name === 'FORWARD') {
      const program = iptablesProgram(this.#family, 'nft');
      const fix = `Accept the traffic of ${HOST_LINK} before the rule that drops it ("${program} -t ${table} -S" lists the rules). ${table === 'filter' ? `${MOVE_DEFAULT} ` : ''}Also check that Docker and overlayd use the same variant of iptables.`;
      return { chain, fix };
    }
    const insert = (side: string): string =>
      `nft insert rule ${family} ${table} ${name} ${side} ${HOST_LINK} accept`;
    return {
      chain,
      fix: `Run "${insert('iifname')}; ${insert('oifname')}", and add both rules to the configuration of that firewall.`,
    };
  }
}

function legacyBlocker(family: 4 | 6): Blocker {
  const program = iptablesProgram(family, 'legacy');
  const accept = (side: string): string => `${program} -I FORWARD ${side} ${HOST_LINK} -j ACCEPT`;
  return {
    chain: `the FORWARD chain of ${program}`,
    fix: `Use one variant of iptables for Docker, overlayd and your firewall ("update-alternatives --config ${iptablesProgram(family)}"), or run "${accept('-i')}; ${accept('-o')}".`,
  };
}

/**
 * Legacy chains are named by their offset. The last rule of each chain is its policy, or an unconditional
 * RETURN.
 */
function legacyDrops(table: LegacyTable, probe: Probe): boolean {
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
  const dropsByDefault = legacyAction(ruleAt(table.forward.policy)) === 'drop';
  return isCertainlyDropped(String(table.forward.start), dropsByDefault, steps);
}

function legacyAction({ target, verdict, next, isGoto }: LegacyRule): Action | undefined {
  if (target !== '') return ({ REJECT: 'drop', NFQUEUE: 'accept' } as const)[target];
  if (verdict < 0) return LEGACY_VERDICTS[verdict] ?? 'accept';
  // A rule without a target continues with the next one.
  return verdict === next ? undefined : { chain: String(verdict), isGoto };
}
