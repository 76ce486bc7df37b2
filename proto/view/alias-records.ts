/** Writes and reads the records with the aliases that do not fit an endpoint record. */
import { WireError, toHex } from '../bytes.ts';
import { TABLE } from '../state/interface.ts';
import type { StateChange, StateNode } from '../state/interface.ts';
import {
  ALIASES_MAX,
  ALIAS_RECORDS_MAX,
  aliasKey,
  decodeAliases,
  encodeAliases,
} from '../state/values/aliases.ts';
import { fittingAliases } from '../state/values/endpoint.ts';
import type { EndpointValue } from '../state/values/endpoint.ts';

/** The fields of an endpoint record that describe its aliases. */
type AliasFields = Pick<EndpointValue, 'aliases' | 'aliasRecords'>;

/** True if a change may have changed an endpoint or its names. */
export function isEndpointChange({ table }: StateChange): boolean {
  return table === TABLE.endpoint || table === TABLE.aliases || table === TABLE.policyNames;
}

export class AliasWriter {
  readonly #state: Pick<StateNode, 'put' | 'delete'>;
  /** The number of records that this run has written, by VNI and MAC. */
  readonly #counts = new Map<string, number>();

  constructor(state: Pick<StateNode, 'put' | 'delete'>) {
    this.#state = state;
  }

  /**
   * Replaces the alias records of a MAC, and returns the fields for its endpoint record. Throws RangeError if
   * the log is full.
   */
  write(now: number, vni: number, mac: number, all: readonly string[]): AliasFields {
    const aliases = fittingAliases(all);
    const values = encodeAliases(all.filter((alias) => !aliases.includes(alias)));
    const id = `${vni} ${mac}`;
    for (let index = values.length; index < (this.#counts.get(id) ?? 0); index++)
      this.#state.delete(now, vni, TABLE.aliases, aliasKey(mac, index));
    if (values.length === 0) this.#counts.delete(id);
    else this.#counts.set(id, values.length);
    for (const [index, value] of values.entries())
      this.#state.put(now, vni, TABLE.aliases, aliasKey(mac, index), value);
    return { aliases, aliasRecords: values.length };
  }
}

/** All aliases of an endpoint. Alias records that are malformed or have not arrived yet are skipped. */
export function readAliases(
  source: Pick<StateNode, 'claims'>,
  { vni, mac, owner }: { readonly vni: number; readonly mac: number; readonly owner: string },
  { aliases = [], aliasRecords = 0 }: AliasFields,
): readonly string[] {
  if (aliasRecords === 0) return aliases;
  const all = [...aliases];
  for (
    let index = 0;
    index < Math.min(aliasRecords, ALIAS_RECORDS_MAX) && all.length < ALIASES_MAX;
    index++
  ) {
    const claims = source.claims(vni, TABLE.aliases, toHex(aliasKey(mac, index)));
    const value = claims.find((claim) => claim.owner === owner)?.value;
    try {
      if (value !== undefined) all.push(...decodeAliases(value));
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
    }
  }
  return all.slice(0, ALIASES_MAX);
}
