/**
 * Tracks what policy needs to know about hosts: their addresses, their peer indexes, and which of them
 * enforce no policy.
 */
import { getOrInsert, update } from '../../../proto/maps.ts';
import { CAPABILITY, decodeMeta } from '../../../proto/swim/meta.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { KnownPeers } from '../../platform/store/known-peers.ts';
import type { StoredUses } from '../networks/definitions/stored-uses.ts';

export interface HostsOptions {
  readonly swim: Pick<SwimNode, 'self' | 'members' | 'member'>;
  readonly known: Pick<KnownPeers, 'hosts'>;
  readonly view: Pick<ForwardingView, 'vteps' | 'peerRows'>;
  /** Remembers the capabilities of absent hosts. */
  readonly storedUses: Pick<StoredUses, 'capabilitiesOf'> | undefined;
  /** The addresses of this host's interfaces. */
  readonly ownAddresses: () => readonly string[];
}

export type PolicyCapability =
  'policy' | 'storedRules' | 'dnsRules' | 'entryForAll' | 'encryptsInPlace' | 'egressHosts';

type Changed = Readonly<Record<'addresses' | 'peers' | 'capabilities', boolean>>;

export class Hosts {
  readonly #options: HostsOptions;
  /** The capabilities of each host. Membership forgets a dead host sooner than its records expire. */
  #capabilities = new Map<string, number>();
  #peers = new Map<string, number | undefined>();
  #own: readonly string[] = [];
  #names = new Map<string, string>();
  /** The inverse of `#names`. */
  readonly #ips = new Map<string, string[]>();

  constructor(options: HostsOptions) {
    this.#options = options;
  }

  /** The name of the host that has each address. */
  get addresses(): ReadonlyMap<string, string> {
    return this.#names;
  }

  get ownAddresses(): readonly string[] {
    return this.#own;
  }

  /**
   * The owner of a set member on this host. Undefined if the host has no peer index, and so cannot be
   * reached.
   */
  ownerOf(host: string): number | 'local' | undefined {
    return host === this.#options.swim.self.name ? 'local' : this.#peers.get(host);
  }

  /** True if the host is known to run a release without this capability. */
  lacks(host: string, capability: PolicyCapability): boolean {
    const capabilities = this.#capabilities.get(host) ?? this.#options.storedUses?.capabilitiesOf(host);
    return capabilities !== undefined && (capabilities & CAPABILITY[capability]) === 0;
  }

  /** The peers that are not known to enforce policy. This includes static peers. */
  oldPeers(): number[] {
    const enforcing = new Set(
      [...this.#peers].flatMap(([host, peer]) =>
        (this.#capabilities.get(host) ?? 0) & CAPABILITY.policy ? peer : [],
      ),
    );
    return Array.from(this.#options.view.peerRows(), ({ peer }) => peer).filter(
      (peer) => !enforcing.has(peer),
    );
  }

  readOwnAddresses(): void {
    this.#own = this.#options.ownAddresses();
  }

  /** Reads the members and their VTEPs, or just these `hosts`. Returns what has changed. */
  update(hosts?: ReadonlySet<string>): Changed {
    if (hosts === undefined || ![...hosts].every((host) => this.#hasOnlyGained(host))) return this.#readAll();
    const { swim, view } = this.#options;
    const changed = { addresses: false, peers: false, capabilities: false };
    for (const host of hosts) {
      const [ips, vtep] = [this.#ipsOf(host), view.vteps().get(host)];
      this.#ips.set(host, ips);
      for (const ip of ips) if (update(this.#names, ip, host)) changed.addresses = true;
      if (update(this.#peers, host, vtep?.peer)) changed.peers = true;
      const capabilities = decodeMeta(swim.member(host)!.meta)!.capabilities ?? 0;
      if (update(this.#capabilities, host, capabilities)) changed.capabilities = true;
    }
    return changed;
  }

  /** An address that a host loses or shares may belong to another one, which only a full reading finds. */
  #hasOnlyGained(host: string): boolean {
    const { swim } = this.#options;
    const [member, ips] = [swim.member(host), this.#ipsOf(host)];
    if (host === swim.self.name || !member || member.state === 'left' || !decodeMeta(member.meta))
      return false;
    const isOwn = (ip: string): boolean => ips.includes(ip) && (this.#names.get(ip) ?? host) === host;
    return [...ips, ...(this.#ips.get(host) ?? [])].every(isOwn);
  }

  #ipsOf(host: string): string[] {
    const [member, vtep] = [this.#options.swim.member(host), this.#options.view.vteps().get(host)];
    const ips = [vtep?.ip, vtep?.announcedIp, member?.addr.ip, member && decodeMeta(member.meta)?.localIp];
    return ips.filter((ip) => ip !== undefined);
  }

  #readAll(): Changed {
    const { swim, known, view } = this.#options;
    const vteps = [...view.vteps()];
    const names = new Map(known.hosts.map(({ name, ip }) => [ip, name]));
    for (const [host, { ip, announcedIp }] of vteps) names.set(ip, host).set(announcedIp, host);
    const peers = new Map(vteps.map(([host, { peer }]) => [host, peer]));
    const capabilities = new Map([...this.#capabilities].filter(([host]) => peers.has(host)));
    for (const { name, addr, meta, state } of swim.members()) {
      const decoded = decodeMeta(meta);
      if (decoded === undefined || state === 'left') continue;
      capabilities.set(name, decoded.capabilities ?? 0);
      names.set(addr.ip, name);
      if (decoded.localIp !== undefined) names.set(decoded.localIp, name);
    }
    for (const ip of this.#own) names.set(ip, swim.self.name);
    const changed = { addresses: differ(names, this.#names), peers: differ(peers, this.#peers) };
    [this.#names, this.#peers, this.#capabilities] = [names, peers, capabilities];
    this.#ips.clear();
    for (const [ip, host] of names) getOrInsert(this.#ips, host, () => []).push(ip);
    return { ...changed, capabilities: true };
  }
}

function differ<V>(a: ReadonlyMap<string, V>, b: ReadonlyMap<string, V>): boolean {
  return a.size !== b.size || [...a].some(([key, value]) => !b.has(key) || b.get(key) !== value);
}
