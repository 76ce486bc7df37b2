/**
 * Indexes the addresses of containers by policy name, for the networks that have a mode.
 *
 * An address has the names of the one endpoint that owns it (proto/view/ip-owner.ts), as announced by that
 * endpoint's host. So a name never stays with an address that has moved or was given to another container. A
 * change costs time in proportion to the addresses that it affects.
 */
import { TABLE } from '../state/interface.ts';
import type { StateChange, StateNode } from '../state/interface.ts';
import { macOfKeyHex } from '../state/values/mac.ts';
import type { ForwardingView } from '../view/forwarding.ts';
import type { PolicyNames } from './declared.ts';
import { keysOf, readNames } from './names-record.ts';

/** The endpoint that owns an address. */
export interface Holder {
  readonly host: string;
  readonly mac: number;
  readonly names: PolicyNames;
  readonly keys: readonly string[];
}

interface IndexedNetwork {
  readonly byAddress: Map<string, Holder>;
  /** The holders of each key of names-record.ts, by address. */
  readonly byKey: Map<string, Map<string, Holder>>;
}

const NO_HOLDERS: ReadonlyMap<string, Holder> = new Map();

export class NameIndex {
  readonly #source: Pick<StateNode, 'claims'>;
  readonly #view: Pick<ForwardingView, 'ipOwner' | 'ipsOf' | 'winners'>;
  readonly #onChange: (vni: number, key: string) => void;
  readonly #networks = new Map<number, IndexedNetwork>();

  /** `onChange` is called when the addresses with a key, or their hosts, have changed. */
  constructor(
    source: Pick<StateNode, 'claims'>,
    view: Pick<ForwardingView, 'ipOwner' | 'ipsOf' | 'winners'>,
    onChange: (vni: number, key: string) => void,
  ) {
    this.#source = source;
    this.#view = view;
    this.#onChange = onChange;
  }

  /** Indexes exactly these networks. */
  setNetworks(vnis: ReadonlySet<number>): void {
    for (const [vni, { byKey }] of this.#networks) {
      if (vnis.has(vni)) continue;
      this.#networks.delete(vni);
      for (const key of byKey.keys()) this.#onChange(vni, key);
    }
    for (const vni of vnis) {
      if (this.#networks.has(vni)) continue;
      this.#networks.set(vni, { byAddress: new Map(), byKey: new Map() });
      for (const { ips } of this.#view.winners(vni)) for (const { ip } of ips) this.handleAddress(vni, ip);
    }
  }

  /** Call for each changed record, after the view. */
  handleChange({ scope: vni, table, keyHex }: StateChange): void {
    const mac = table === TABLE.policyNames ? macOfKeyHex(keyHex) : undefined;
    if (mac !== undefined) for (const { ip } of this.#view.ipsOf(vni, mac)) this.handleAddress(vni, ip);
  }

  /** Call when the owner of an address may have changed. */
  handleAddress(vni: number, ip: string): void {
    const network = this.#networks.get(vni);
    // A link-local address is unique only on its network, but rules of other networks use the same sets.
    if (network === undefined || ip.startsWith('fe80:')) return;
    const [before, after] = [network.byAddress.get(ip), this.#holderOf(vni, ip)];
    if (after === undefined) network.byAddress.delete(ip);
    else network.byAddress.set(ip, after);
    for (const key of before?.keys ?? []) {
      if (after?.keys.includes(key) === true) continue;
      const holders = network.byKey.get(key)!;
      if (holders.delete(ip) && holders.size === 0) network.byKey.delete(key);
      this.#onChange(vni, key);
    }
    for (const key of after?.keys ?? []) {
      const holders = network.byKey.getOrInsertComputed(key, () => new Map<string, Holder>());
      const isChanged = holders.get(ip)?.host !== after!.host;
      holders.set(ip, after!);
      if (isChanged) this.#onChange(vni, key);
    }
  }

  /** The holders of the addresses with this key, by address. */
  holders(vni: number, key: string): ReadonlyMap<string, Holder> {
    return this.#networks.get(vni)?.byKey.get(key) ?? NO_HOLDERS;
  }

  namesOf(vni: number, ip: string): PolicyNames | undefined {
    return this.#networks.get(vni)?.byAddress.get(ip)?.names;
  }

  #holderOf(vni: number, ip: string): Holder | undefined {
    const best = this.#view.ipOwner(vni, ip);
    if (best === undefined) return undefined;
    const { owner: host, mac } = best;
    const names = readNames(this.#source, { vni, mac, owner: host });
    return names && { host, mac, names, keys: keysOf(names) };
  }
}
