/**
 * The state as the view reads it, without replication: tests set the claims, and the product's own rule
 * orders them.
 */
import { orderClaims } from '../../../proto/state/log/store.ts';
import { Rights } from '../../../proto/state/trust/rights.ts';
import { fromHex, toHex } from '../../../proto/bytes.ts';
import type { Claim, StateChange, StateRecord, Table } from '../../../proto/state/interface.ts';
import type { ForwardingSource } from '../../../proto/view/forwarding.ts';

export class FakeSource implements ForwardingSource {
  readonly rights = new Rights({ networksOf: () => undefined, admitted: undefined });
  readonly #claims = new Map<string, Map<string, Claim>>();
  /** Two writes are a millisecond apart. */
  #hlc = 0n;

  set(
    owner: string,
    scope: number,
    table: Table,
    key: Uint8Array,
    value: Uint8Array,
    held = false,
  ): StateChange {
    const keyHex = toHex(key);
    const id = `${scope}/${table}/${keyHex}`;
    const claims = this.#claims.get(id) ?? new Map<string, Claim>();
    this.#claims.set(id, claims.set(owner, { owner, held, value, hlc: (this.#hlc += 1n << 16n) }));
    return { scope, table, keyHex };
  }

  unset(owner: string, scope: number, table: Table, key: Uint8Array): StateChange {
    const keyHex = toHex(key);
    this.#claims.get(`${scope}/${table}/${keyHex}`)?.delete(owner);
    return { scope, table, keyHex };
  }

  claims(scope: number, table: Table, keyHex: string): readonly Claim[] {
    return orderClaims(table, [...(this.#claims.get(`${scope}/${table}/${keyHex}`)?.values() ?? [])]);
  }

  *records(scope: number, table: Table): Generator<StateRecord> {
    for (const [id, claims] of this.#claims) {
      const [s, t, keyHex = ''] = id.split('/');
      if (Number(s) !== scope || Number(t) !== table) continue;
      for (const { owner, value, hlc } of claims.values()) {
        yield { scope, owner, table, key: fromHex(keyHex), value, hlc };
      }
    }
  }
}
