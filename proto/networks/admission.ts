/**
 * Decides what becomes of a newcomer's networks when a closed cluster admits it.
 *
 * Members merge their definitions by age and revision, and every removal wins. A newcomer's records were
 * written outside the cluster, so their own times must not count in that merge. The issuer therefore sends a
 * survey of the cluster's networks before it spends the token. Each entry of the survey is a kind byte and a
 * body:
 *
 *   1 a definition (proto/state/values/network.ts) ·
 *   2 a removed network: id 16 bytes · its removal (proto/state/values/network-gone.ts) ·
 *   3 an address pool: network id 16 bytes · u8 family · lineage (ms varint, origin text) · varint n · n ×
 *   incarnation u32 ·
 *   4 the default for configured networks, u8 (configured-encryption.ts) ·
 *   5 a configured network that an update has encrypted: id 16 bytes
 *
 * Entries of other kinds belong to later versions.
 */
import { ByteReader, ByteWriter, fromHex, toHex } from '../bytes.ts';
import { decodeGone, encodeGone } from '../state/values/network-gone.ts';
import type { GoneNetwork } from '../state/values/network-gone.ts';
import { NETWORK_ID_BYTES, decodeNetwork, encodeNetwork, isMade } from '../state/values/network.ts';
import type { MadeNetwork, NetworkValue } from '../state/values/network.ts';
import { OWNER_MAX_BYTES } from '../state/wire/messages.ts';
import { rulesMarkOf, withRulesMark, withoutTimes } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { ENCRYPTION_DEFAULTS } from './configured-encryption.ts';
import type { EncryptionRule } from './configured-encryption.ts';
import { GONE_MAX, NETWORKS_MAX } from './registry.ts';
import type { SavedNetworks } from './registry.ts';
import { subnetsOf } from './resolve.ts';

export interface SurveyedPool {
  readonly network: string;
  readonly family: number;
  /** Identifies the creation of the pool (proto/ipam/allocation.ts). */
  readonly lineage: { readonly atMs: number; readonly origin: string };
  /** The allocations that hosts of the cluster hold. */
  readonly incarnations: readonly number[];
}

interface SurveyedRemoval {
  readonly id: string;
  readonly record: GoneNetwork;
}

export interface Survey {
  readonly networks: readonly NetworkValue[];
  readonly removed: readonly SurveyedRemoval[];
  readonly pools: readonly SurveyedPool[];
  /** Until 0.10.0: an issuer of 0.8.0 sends none. */
  readonly encryption?: EncryptionRule;
}

export interface Clash {
  readonly own: NetworkValue;
  /**
   * The cluster's network with the same name or VNI. Undefined if the cluster has removed the newcomer's
   * network.
   */
  readonly other: NetworkValue | undefined;
}

const KIND = { network: 1, removed: 2, pool: 3, encryptionDefault: 4, encrypted: 5 } as const;
const INCARNATIONS_MAX = 8_192;

export function encodeSurvey({ networks, removed, pools, encryption }: Survey): Uint8Array[] {
  const entry = (kind: number, body: Uint8Array): ByteWriter => new ByteWriter().u8(kind).raw(body);
  const poolEntry = ({ network, family, lineage, incarnations }: SurveyedPool): ByteWriter => {
    const listed = incarnations.slice(0, INCARNATIONS_MAX);
    const out = entry(KIND.pool, fromHex(network)).u8(family).varint(lineage.atMs).text(lineage.origin);
    return listed.reduce((writer, incarnation) => writer.u32(incarnation), out.varint(listed.length));
  };
  const defaults = encryption?.default === undefined ? [] : [ENCRYPTION_DEFAULTS.indexOf(encryption.default)];
  return [
    ...networks.map((network) => entry(KIND.network, encodeNetwork(network))),
    ...removed.map(({ id, record }) => entry(KIND.removed, fromHex(id)).raw(encodeGone(record))),
    ...pools.map(poolEntry),
    ...defaults.map((index) => entry(KIND.encryptionDefault, Uint8Array.of(index))),
    ...(encryption?.updated ?? []).map((id) => entry(KIND.encrypted, fromHex(id))),
  ].map((writer) => writer.finish());
}

/** Throws WireError. */
export function decodeSurvey(entries: readonly Uint8Array[]): Survey {
  const [networks, removed, pools]: [NetworkValue[], SurveyedRemoval[], SurveyedPool[]] = [[], [], []];
  const updated: string[] = [];
  let byDefault: EncryptionRule['default'];
  for (const entry of entries) {
    const r = new ByteReader(entry);
    const kind = r.u8();
    if (kind === KIND.network) networks.push(decodeNetwork(r.take(r.left)));
    else if (kind === KIND.removed) {
      const id = toHex(r.take(NETWORK_ID_BYTES));
      removed.push({ id, record: decodeGone(r.take(r.left)) });
    } else if (kind === KIND.pool) {
      pools.push({
        network: toHex(r.take(NETWORK_ID_BYTES)),
        family: r.u8(),
        lineage: { atMs: r.varint(), origin: r.text(OWNER_MAX_BYTES) },
        incarnations: Array.from({ length: r.varint(INCARNATIONS_MAX) }, () => r.u32()),
      });
    } else if (kind === KIND.encryptionDefault) byDefault = ENCRYPTION_DEFAULTS[r.u8()] ?? 'tentative';
    else if (kind === KIND.encrypted) updated.push(toHex(r.take(NETWORK_ID_BYTES)));
  }
  return { networks, removed, pools, ...(byDefault && { encryption: { default: byDefault, updated } }) };
}

/** The cluster's networks that were created at run time, by id. */
export function madeOf({ networks }: Survey): ReadonlyMap<string, MadeNetwork> {
  return new Map(networks.filter(isMade).map((network) => [network.made.id, network]));
}

/**
 * The newcomer's networks that cannot exist beside the cluster's. Two created networks with one name clash
 * even if their settings are equal, because each has allocated the same addresses.
 */
export function findClashes(networks: readonly NetworkValue[], survey: Survey): Clash[] {
  const shared = madeOf(survey);
  const removed = new Set(survey.removed.map(({ id }) => id));
  return networks.flatMap((own): Clash | [] => {
    if (isMade(own) && shared.has(own.made.id)) return [];
    const named = survey.networks.filter(({ name }) => name === own.name);
    if (!isMade(own) && named.some((other) => isConfiguredAs(own, other))) return [];
    const other = named[0] ?? survey.networks.find(({ vni }) => vni === own.vni);
    return other !== undefined || (isMade(own) && removed.has(own.made.id)) ? { own, other } : [];
  });
}

/** The MTU may differ, because by default it follows each host's underlay. */
function isConfiguredAs(own: NetworkValue, other: NetworkValue): boolean {
  const [ours, theirs] = [subnetsOf(own), subnetsOf(other)];
  return (
    own.vni === other.vni &&
    own.encrypted === other.encrypted &&
    ours.ipv4 === theirs.ipv4 &&
    ours.ipv6 === theirs.ipv6 &&
    (own.gateway === other.gateway || (own.gateway === '' && isMade(other)))
  );
}

/**
 * The newcomer's registry after its admission. It has the cluster's version of each network that both know,
 * and the cluster's removals in place of the newcomer's, because its first peer may have missed one. Its
 * other networks count as created now, so they lose every conflict that age decides.
 */
export function admittedNetworks(saved: SavedNetworks, survey: Survey, nowHlc: bigint): SavedNetworks {
  const shared = madeOf(survey);
  const clashing = new Set(findClashes(saved.made, survey).map(({ own }) => own));
  const latest = [...shared.values(), ...saved.made].reduce(
    (max, { made }) => (made.hlc > max ? made.hlc : max),
    nowHlc,
  );
  const own = saved.made
    .filter((network) => !clashing.has(network) && !shared.has(network.made.id))
    .sort((a, b) => Number(a.made.hlc - b.made.hlc))
    // A copy in the cluster that the survey lacks beats revision 0 with a later time.
    .map((network, index) => ({
      ...network,
      made: {
        ...network.made,
        labels: undated(network.made.labels),
        revision: 0,
        hlc: latest + BigInt(index + 1),
      },
    }));
  return {
    made: [...shared.values(), ...own],
    gone: survey.removed.map(({ id, record }) => ({ id, ...record })).slice(-GONE_MAX),
    setAside: [...(saved.setAside ?? []), ...saved.made.filter((network) => clashing.has(network))].slice(
      -NETWORKS_MAX,
    ),
  };
}

/** The newcomer's stored rules get the time 0 too (policy/rule-store.ts). */
function undated(labels: Labels): Labels {
  const hasRules = rulesMarkOf(labels)?.hasRules === true;
  return withRulesMark(withoutTimes(labels), hasRules ? { atMs: 0, hasRules } : undefined);
}
