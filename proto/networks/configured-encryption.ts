/**
 * The cluster's rule for configured networks that omit `encrypted`: a default, and the networks that
 * `networks update --encrypted` has encrypted. That set only grows, so hosts merge it without times.
 *
 * Each administrator announces all of the rule in table 29, scope 0:
 *
 *   key 00: u8 default (0 unencrypted, 1 encrypted, 2 tentative) · key of 16 bytes: a network's ID, no value
 */
import { fromHex, toHex } from '../bytes.ts';
import { TABLE } from '../state/interface.ts';
import type { StateNode } from '../state/interface.ts';
import { NETWORK_ID_BYTES } from '../state/values/network.ts';
import { configuredId } from './resolve.ts';

/**
 * A `tentative` host does not know the default of its cluster, and encrypts until other hosts tell it. The
 * index is the value on the wire.
 */
export const ENCRYPTION_DEFAULTS = ['unencrypted', 'encrypted', 'tentative'] as const;
export type EncryptionDefault = (typeof ENCRYPTION_DEFAULTS)[number];

export interface EncryptionRule {
  /** Undefined on a host that has no cluster. */
  readonly default?: EncryptionDefault | undefined;
  /** The `configuredId` of each network that an update has encrypted. */
  readonly updated: readonly string[];
}

const DEFAULT_KEY = Uint8Array.of(0);

export function isEncryptedBy(rule: EncryptionRule, network: { name: string; vni: number }): boolean {
  if (rule.default === undefined) return false;
  return rule.default !== 'unencrypted' || rule.updated.includes(configuredId(network));
}

/** Replaces this host's records of the rule. */
export function announceRule(
  now: number,
  self: string,
  rule: EncryptionRule,
  state: Pick<StateNode, 'put' | 'delete' | 'records'>,
): void {
  const table = TABLE.configuredEncryption;
  const wanted = new Map<string, Uint8Array>(rule.updated.map((id) => [id, new Uint8Array()]));
  if (rule.default !== undefined)
    wanted.set(toHex(DEFAULT_KEY), Uint8Array.of(ENCRYPTION_DEFAULTS.indexOf(rule.default)));

  for (const { owner, key } of Array.from(state.records(0, table)))
    if (owner === self && !wanted.has(toHex(key))) state.delete(now, 0, table, key);
  for (const [key, value] of wanted) state.put(now, 0, table, fromHex(key), value);
}

/** The default of each host that announces one, and the networks that any host knows to be encrypted. */
export function announcedRules(state: Pick<StateNode, 'records'>): {
  defaults: ReadonlyMap<string, EncryptionDefault | undefined>;
  updated: ReadonlySet<string>;
} {
  const defaults = new Map<string, EncryptionDefault | undefined>();
  const updated = new Set<string>();
  for (const { owner, key, value } of state.records(0, TABLE.configuredEncryption)) {
    if (key.length === NETWORK_ID_BYTES) updated.add(toHex(key));
    else if (toHex(key) === toHex(DEFAULT_KEY)) defaults.set(owner, ENCRYPTION_DEFAULTS[value[0] ?? -1]);
  }
  return { defaults, updated };
}

/**
 * The default that a tentative host takes from those of the other administrators, which are undefined while
 * they are unknown. Encryption wins, so one host with an old state cannot turn it off in a new cluster.
 */
export function defaultOfPeers(
  defaults: readonly (EncryptionDefault | undefined)[],
): EncryptionDefault | undefined {
  if (defaults.includes('encrypted')) return 'encrypted';
  if (defaults.length === 0 || defaults.includes(undefined)) return undefined;
  return defaults.includes('unencrypted') ? 'unencrypted' : 'tentative';
}
