/**
 * Finds the firewall chain of another program that drops a packet. A packet must pass every base chain of
 * nftables and of legacy iptables, so overlayd's own ACCEPT rules cannot overrule such a chain.
 */
import { ipToBytes } from '../../../../proto/address.ts';
import { NFT_HOOK, nftChains, nftGeneration, nftRules } from '../../../platform/io/netfilter/nft-ruleset.ts';
import type { NftChain, NftRule } from '../../../platform/io/netfilter/nft-ruleset.ts';
import { legacyChainName, legacyRule, legacyTables } from '../../../platform/io/netfilter/xtables.ts';
import type { LegacyRule, LegacyTable } from '../../../platform/io/netfilter/xtables.ts';
import { nftTableOf } from '../iptables.ts';
import { BEFORE_FILTERS } from '../mesh-table.ts';
import { evaluateRule } from './nft-rule.ts';
import { TARGET_VERDICTS, matchExtension, mayEndWith } from './probe.ts';
import type { Action, Probe, Ruleset, Step } from './probe.ts';

type Hook = keyof typeof NFT_HOOK;

/** This host forwards, receives or sends the packet. */
export type Passage = Extract<Hook, 'forward' | 'input' | 'output'>;

export interface Blocker {
  readonly family: 4 | 6;
  /** The base chain. Legacy iptables has only the name of a chain in its table `filter`. */
  readonly chain: NftChain | Uppercase<Hook>;
  /** The chains that the rules have called for the packet, in order. They show which program wrote them. */
  readonly called: readonly string[];
}

export type FirstPacket = Required<Pick<Probe, 'to' | 'connection'>> & Probe;

const HOOKS: Readonly<Record<Passage, readonly Hook[]>> = {
  forward: ['prerouting', 'forward', 'postrouting'],
  input: ['prerouting', 'input'],
  output: ['output', 'postrouting'],
};
/** The priority at which the kernel applies DNAT. */
const DNAT_PRIORITY = -100;
/** The tables of legacy iptables that can drop a packet. */
const LEGACY_TABLES: Readonly<Record<string, { priority: number; hooks: readonly Hook[] }>> = {
  raw: { priority: -300, hooks: ['prerouting', 'output'] },
  mangle: { priority: -150, hooks: ['prerouting', 'input', 'forward', 'output', 'postrouting'] },
  filter: { priority: 0, hooks: ['input', 'forward', 'output'] },
};
/** overlayd's chains that drop only the refusals of its own ports (agent/overlay/ports/refusals.ts). */
const REFUSAL_CHAINS = /^OVERLAYD-WAIT/;
const LEGACY_VERDICTS: Readonly<Record<number, Action>> = { [-1]: 'drop', [-5]: 'return' };

/** A snapshot of the rules of one address family. Chains are read when a probe first enters them. */
export class ForeignChains {
  readonly #family: 4 | 6;
  readonly #chains: readonly NftChain[];
  /** Undefined if the tables cannot be read. */
  readonly #legacy: readonly LegacyTable[] | undefined;
  readonly #rules = new Map<string, readonly NftRule[]>();

  /** Throws OverlaydError. */
  constructor(family: 4 | 6) {
    const families = nftGeneration() === undefined ? [] : (['inet', nftTableOf(family, '').family] as const);
    this.#family = family;
    this.#chains = families.flatMap(nftChains);
    this.#legacy = legacyTables(family);
  }

  /** The chain that drops the first packet of a forwarded connection, or its reply. Throws OverlaydError. */
  blocker(first: FirstPacket): Blocker | undefined {
    return this.blockerOf('forward', first) ?? this.blockerOf('forward', replyTo(first));
  }

  /** The chain that drops a packet for a socket of this host. Throws OverlaydError. */
  inputBlocker(probe: Probe): Blocker | undefined {
    return this.blockerOf('input', probe, ['input']);
  }

  /** The chain that drops one packet in every case. Throws OverlaydError. */
  blockerOf(passage: Passage, probe: Probe, hooks = HOOKS[passage]): Blocker | undefined {
    const family = this.#family;
    for (const { chain, ruleset } of this.#nftRulesets(hooks, probe)) {
      const called = callsBeforeDrop(ruleset);
      if (called !== undefined) return { family, chain, called };
    }

    const table = this.#legacy?.find(({ name }) => name === 'filter');
    if (table === undefined) return undefined;
    const offsets = callsBeforeDrop(legacyRuleset(table, passage, probe));
    const called = offsets?.map((offset) => legacyChainName(table, Number(offset)));
    return called && { family, chain: builtInName(passage), called };
  }

  /**
   * A chain that may drop the packet, depending on a condition that cannot be evaluated. overlayd's own
   * tables are left out, because their conditions of that kind concern forged packets. Throws OverlaydError.
   */
  suspectOf(passage: Passage, probe: Probe): Blocker | undefined {
    const foreign = this.#nftRulesets(HOOKS[passage], probe).filter(({ chain }) => !isOwnTable(chain));
    const all = [...foreign, ...this.#legacyRulesets(HOOKS[passage], probe)];
    const chain = all.find(({ ruleset }) => mayEndWith(['drop'], ruleset))?.chain;
    return chain && { family: this.#family, chain, called: [] };
  }

  /** False if rules may exist that the other methods do not see. */
  get isComplete(): boolean {
    return this.#legacy !== undefined;
  }

  /** Whether a DNAT rule may change the destination before the filter chains. Throws OverlaydError. */
  mayTranslate(hook: 'prerouting' | 'output', probe: Probe): boolean {
    const nft = this.#chains.filter((chain) => chain.type === 'nat' && chain.hook === NFT_HOOK[hook]);
    const legacy = (this.#legacy ?? []).filter(({ name }) => name === 'nat');
    return [
      ...nft.map((chain) => this.#nftRuleset(chain, probe)),
      ...legacy.map((table) => legacyRuleset(table, hook, probe)),
    ].some((ruleset) => mayEndWith(['translate'], ruleset));
  }

  #nftRulesets(hooks: readonly Hook[], probe: Probe): { chain: NftChain; ruleset: Ruleset }[] {
    return this.#chains.flatMap((chain) => {
      const hook = hooks.find((each) => NFT_HOOK[each] === chain.hook);
      if (hook === undefined || chain.type === 'nat') return [];
      return { chain, ruleset: this.#nftRuleset(chain, seenAt(hook, chain.priority, probe)) };
    });
  }

  #legacyRulesets(hooks: readonly Hook[], probe: Probe): { chain: Uppercase<Hook>; ruleset: Ruleset }[] {
    return (this.#legacy ?? []).flatMap((table) => {
      const { priority = 0, hooks: own = [] } = LEGACY_TABLES[table.name] ?? {};
      return hooks
        .filter((hook) => own.includes(hook))
        .map((hook) => ({
          chain: builtInName(hook),
          ruleset: legacyRuleset(table, hook, { to: probe.to ?? '', ...seenAt(hook, priority, probe) }),
        }));
    });
  }

  #nftRuleset(base: NftChain, probe: Probe): Ruleset {
    const { name: start, dropsByDefault } = base;
    return { start, dropsByDefault, stepsOf: (chain) => this.#steps(base, chain, probe) };
  }

  *#steps(table: NftChain, chain: string, probe: Probe): Iterable<Step> {
    if (REFUSAL_CHAINS.test(chain)) return;
    const key = `${table.family} ${table.table} ${chain}`;
    for (const rule of this.#rules.getOrInsertComputed(key, () => nftRules(table, chain))) {
      const step = evaluateRule(table, rule, probe);
      if (step !== undefined) yield step;
    }
  }
}

export function replyTo({ family, protocol, from, to, source, destination, connection }: FirstPacket): Probe {
  return {
    family,
    protocol,
    from: to,
    to: from,
    ...(destination !== undefined && { source: destination }),
    ...(source !== undefined && { destination: source }),
    connection: { ...connection, isReply: true },
  };
}

/** Whether overlayd's own rules drop the packet (rules.ts, isolation/rules.ts). */
export function isOwnRule({ chain, called }: Blocker): boolean {
  return (
    isOwnTable(chain) ||
    (typeof chain === 'object' && chain.table === 'mangle' && called.at(-1) === 'OVERLAYD')
  );
}

function isOwnTable(chain: Blocker['chain']): boolean {
  return typeof chain === 'object' && /^overlayd(-|$)/.test(chain.table);
}

/** The fields that a chain certainly sees. Elsewhere, NAT and connection tracking may or may not have run. */
function seenAt(hook: Hook, priority: number, probe: Probe): Probe {
  const { family, from, to, protocol, connection, beforeDnat, beforeMeshTable } = probe;
  const interfaces = { family, from, protocol, ...(hook !== 'prerouting' && to !== undefined && { to }) };

  if (hook === 'input' || (hook === 'output' && priority > BEFORE_FILTERS)) return probe;
  if (hook === 'forward') {
    if (beforeMeshTable === undefined || priority > BEFORE_FILTERS) return probe;
    return { ...interfaces, ...beforeMeshTable, ...(connection !== undefined && { connection }) };
  }
  if (hook !== 'postrouting' && priority < DNAT_PRIORITY) return { ...interfaces, ...beforeDnat };
  return { family, from, protocol };
}

const builtInName = (hook: Hook): Uppercase<Hook> => hook.toUpperCase() as Uppercase<Hook>;

/** The chains that are called on the way to a certain drop; undefined if the packet may pass. */
function callsBeforeDrop(ruleset: Ruleset): string[] | undefined {
  const called: string[] = [];
  function* noted(chain: string): Iterable<Step> {
    for (const step of ruleset.stepsOf(chain)) {
      if (step.isCertain && typeof step.action === 'object') called.push(step.action.chain);
      yield step;
    }
  }
  return mayEndWith(['accept'], { ...ruleset, stepsOf: noted }) ? undefined : called;
}

/**
 * Legacy chains are named by their offset. The last rule of each chain is its policy, or an unconditional
 * RETURN.
 */
function legacyRuleset(table: LegacyTable, hook: Hook, probe: Probe): Ruleset {
  const ruleAt = (offset: number): LegacyRule => legacyRule(probe.family, table, offset);
  const [source, destination] = [ipToBytes(probe.source ?? ''), ipToBytes(probe.destination ?? '')];
  function* stepsOf(chain: string): Iterable<Step> {
    if (REFUSAL_CHAINS.test(legacyChainName(table, Number(chain)))) return;
    for (let at = Number(chain); at < table.bytes.length;) {
      const rule = ruleAt(at);
      const action = legacyAction(rule);
      const fits = [
        rule.fits(probe.from, probe.to ?? '', probe.protocol),
        rule.fitsAddress('source', source),
        rule.fitsAddress('destination', destination),
      ];
      const matches = rule.matches.map(({ name, revision, data }) =>
        matchExtension(name, revision, data, probe),
      );
      if (action !== undefined && !fits.includes(false) && !matches.includes('no'))
        yield { isCertain: !fits.includes(undefined) && !matches.includes('maybe'), action };
      at = rule.next;
    }
  }
  const { start, policy } = table.builtIn(NFT_HOOK[hook]);
  return { start: String(start), dropsByDefault: legacyAction(ruleAt(policy)) === 'drop', stepsOf };
}

function legacyAction({ target, verdict, next, isGoto }: LegacyRule): Action | undefined {
  if (target !== '') return TARGET_VERDICTS[target];
  if (verdict < 0) return LEGACY_VERDICTS[verdict] ?? 'accept';
  // A rule without a target continues with the next one.
  return verdict === next ? undefined : { chain: String(verdict), isGoto };
}
