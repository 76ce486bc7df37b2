/** Inspects the kernel's two iptables rule sets, nf_tables and legacy, without running a program. */
import { createHash } from 'node:crypto';
import { foreignGeneration } from '../../platform/io/netfilter/nft-keeper.ts';
import { nftChains, nftGeneration } from '../../platform/io/netfilter/nft-ruleset.ts';
import { legacyTables } from '../../platform/io/netfilter/xtables.ts';
import { isOwnChain } from './chains.ts';
import { nftTableOf } from './iptables.ts';
import type { Variant } from './iptables.ts';

/**
 * For each variant, a value that changes whenever its rules change; undefined if the kernel does not provide
 * one.
 */
export type RulesVersion = Readonly<Record<Variant, string | undefined>>;

/** The nftables transactions of this process whose effect on the iptables rules is known. */
let ownCommits = 0;
let committing = Promise.resolve();

/**
 * Notes the transactions that another program makes for this process, unless `work` rejects. They then do not
 * count as a change of the rules.
 */
export async function commitThrough(count: number, work: Promise<void>): Promise<void> {
  const noted = work.then(() => void (ownCommits += count));
  committing = Promise.allSettled([committing, noted]).then(() => undefined);
  await noted;
}

/** Like `nftVersion`, but waits until the transactions of `commitThrough` are noted. */
export async function settledNftVersion(): Promise<string | undefined> {
  await committing;
  return nftVersion();
}

/**
 * Changes with every nftables transaction, except those of table keepers and of `commitThrough`. Undefined
 * without nf_tables.
 */
export function nftVersion(): string | undefined {
  const generation = foreignGeneration();
  return generation === undefined ? undefined : String(generation - ownCommits);
}

export function rulesVersion(family: 4 | 6): RulesVersion {
  const legacy = legacyTables(family)?.reduce((hash, { bytes }) => hash.update(bytes), createHash('sha256'));
  return { nft: nftVersion(), legacy: legacy?.digest('hex') };
}

/** The variants that contain chains of overlayd. Throws OverlaydError. */
export function variantsWithOwnChains(family: 4 | 6): Variant[] {
  const chains = nftGeneration() === undefined ? [] : nftChains(nftTableOf(family, '').family);
  // A legacy table stores the name of a chain as the argument of an ERROR target.
  const isInLegacy = legacyTables(family)?.some(({ bytes }) =>
    /ERROR\0[^]{24}OVERLAYD/.test(bytes.toString('latin1')),
  );
  return [
    ...(chains.some(({ name }) => isOwnChain(name)) ? (['nft'] as const) : []),
    ...(isInLegacy === true ? (['legacy'] as const) : []),
  ];
}
