/**
 * Hosts of one network that choose virtual IPs with the product's code. A test decides when each host
 * receives the records of another one, so it can delay them, separate hosts, or let hosts act at once.
 */
import { toHex } from '../../../proto/bytes.ts';
import { parseBlock } from '../../../proto/ipam/block.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { addressText } from '../../../proto/prefix.ts';
import { AddressClaims } from '../../../proto/services/address-claims.ts';
import { Candidates } from '../../../proto/services/address.ts';
import { StableAddresses } from '../../../proto/services/stable-addresses.ts';
import type { BalancedNames } from '../../../proto/services/stable-addresses.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { Table } from '../../../proto/state/interface.ts';
import { encodeEndpoint } from '../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { FakeSource } from '../view/fake-source.ts';

const VNI = 100;
const ROUNDS_MAX = 20;

/** A host's records, by table and key. */
export type Records = ReadonlyMap<string, { table: Table; key: Uint8Array; value: Uint8Array }>;

export class ClaimingHost {
  readonly name: string;
  reserved: readonly Block[] = [];
  records: Records = new Map();
  names: BalancedNames = { services: new Map(), held: new Map(), claims: [] };
  /** The name that a client of this host has got each address for. */
  readonly resolved = new Map<string, string>();
  readonly #network: ClaimingHosts;
  readonly #source = new FakeSource();
  readonly #view = new ForwardingView({ self: 'reader', maxPayload: 1_400 }, this.#source);
  readonly #received = new Map<string, Records>();
  #addresses = new StableAddresses(VNI, this.#view, []);
  #claims: AddressClaims;

  constructor(name: string, network: ClaimingHosts) {
    this.name = name;
    this.#network = network;
    this.#view.setNetworks(0, [{ vni: VNI, network: 0, suppress: true, encrypted: false }]);
    this.#claims = this.#newClaims();
  }

  get claimCount(): number {
    return [...this.records.values()].filter(({ table }) => table === TABLE.serviceAddress).length;
  }

  /** Starts a container, and returns its MAC. Its default address is outside the block. */
  start(alias: string, fixedIp?: string): number {
    const mac = ++this.#network.containers;
    const ips = [fixedIp ?? `10.1.${mac >> 8}.${mac & 255}`];
    const claims = [{ sinceMs: mac, isAssigned: true }];
    const value = encodeEndpoint({ mobility: 0, ips, claims, flags: 0, name: `c${mac}`, aliases: [alias] });
    this.write(TABLE.endpoint, macKey(mac), value);
    this.update();
    return mac;
  }

  /** Starts two containers with the name, and returns their MACs. */
  serve(name: string): number[] {
    return [this.start(name), this.start(name)];
  }

  stop(mac: number): void {
    this.write(TABLE.endpoint, macKey(mac), undefined);
    this.update();
  }

  addressOf(name: string): string | undefined {
    return this.names.services.get(name)?.addresses[0];
  }

  /** Answers a client's query. */
  resolve(name: string): string | undefined {
    const ip = this.addressOf(name);
    if (ip === undefined) return undefined;
    this.#addresses.noteResolved(this.names.services.get(name)!);
    this.resolved.set(ip, name);
    return ip;
  }

  nameAt(ip: string): string | undefined {
    return this.names.held.values().find(({ addresses }) => addresses.includes(ip))?.name;
  }

  isTaken(ip: string): boolean {
    return this.#view.ipOwner(VNI, ip) !== undefined;
  }

  /** The daemon keeps its containers and its stored holds. */
  restart(): void {
    for (const owner of this.#received.keys()) if (owner !== this.name) this.#forget(owner);
    for (const { table, key } of this.records.values())
      if (table === TABLE.serviceAddress) this.write(table, key, undefined);
    this.#addresses = new StableAddresses(VNI, this.#view, [...this.names.held.values()]);
    this.#claims = this.#newClaims();
    this.update();
  }

  /** Takes effect at the next `update`. */
  receive(owner: string, records: Records): void {
    const before = this.#received.get(owner) ?? (new Map() as Records);
    this.#received.set(owner, records);
    for (const [id, { table, key }] of before)
      if (!records.has(id)) this.#view.handleChange(0, this.#source.unset(owner, VNI, table, key));
    for (const [id, record] of records)
      if (before.get(id) !== record)
        this.#view.handleChange(0, this.#source.set(owner, VNI, record.table, record.key, record.value));
  }

  update(): void {
    const { block, hosts, now } = this.#network;
    this.names = this.#addresses.read(now, {
      spaces: [{ family: 4, block, reserved: this.reserved }],
      isTaken: (ip) => this.isTaken(ip),
      claims: this.#claims.ofOthers(),
      isComplete: hosts.every((host) => host === this || this.#received.has(host.name)),
    });
    this.#claims.announce(now, this.names.claims);
    for (const ip of this.resolved.keys()) if (this.isTaken(ip)) this.resolved.delete(ip);
  }

  /** Sets or deletes a record. `records` keeps its identity if nothing changes. */
  write(table: Table, key: Uint8Array, value: Uint8Array | undefined): void {
    const id = `${table} ${toHex(key)}`;
    if (this.records.get(id)?.value.join() === value?.join()) return;

    const records = new Map(this.records);
    if (value === undefined) records.delete(id);
    else records.set(id, { table, key, value });
    this.records = records;
    this.receive(this.name, records);
  }

  #forget(owner: string): void {
    this.receive(owner, new Map());
    this.#received.delete(owner);
  }

  #newClaims(): AddressClaims {
    return new AddressClaims(this.name, VNI, {
      records: (scope, table) => this.#source.records(scope, table),
      interested: () => this.#network.hosts.map(({ name }) => name),
      put: (_now, _scope, table, key, value) => this.write(table, key, value),
      delete: (_now, _scope, table, key) => this.write(table, key, undefined),
    });
  }
}

export class ClaimingHosts {
  readonly block: Block;
  readonly hosts: ClaimingHost[] = [];
  now = 0;
  /** The number of containers that have ever started. */
  containers = 0;

  /** The hosts begin with each other's records. */
  constructor(block: string, names: readonly string[]) {
    this.block = parseBlock(block)!.block;
    for (const name of names) this.add(name);
    this.settle();
  }

  add(name: string): ClaimingHost {
    const host = new ClaimingHost(name, this);
    this.hosts.push(host);
    return host;
  }

  host(name: string): ClaimingHost {
    return this.hosts.find((each) => each.name === name)!;
  }

  candidate(name: string, position: number): string {
    return addressText(new Candidates(this.block, name).at(position), 4);
  }

  /** Names whose first candidate is the same. */
  collidingNames(count: number): string[] {
    const names: string[] = [];
    for (let i = 0; names.length < count; i++)
      if (this.candidate(`s${i}`, 0) === this.candidate('s0', 0)) names.push(`s${i}`);
    return names;
  }

  addressesOf(name: string): (string | undefined)[] {
    return [...new Set(this.hosts.map((host) => host.addressOf(name)))];
  }

  /**
   * Exchanges records until none changes, and returns the number of rounds. All hosts act at the same
   * instant, so none can follow another's choice of that round. Throws if the hosts do not come to rest.
   */
  settle(afterUpdate?: (host: ClaimingHost) => void): number {
    const stateOf = (): string => JSON.stringify(this.hosts.map(({ names }) => names.claims));
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const sent = this.hosts.map(({ name, records }) => ({ name, records }));
      const before = stateOf();
      for (const host of this.hosts) {
        for (const { name, records } of sent) host.receive(name, records);
        host.update();
        afterUpdate?.(host);
      }
      if (stateOf() === before && this.hosts.every(({ records }, i) => records === sent[i]!.records))
        return round;
    }
    throw new Error(`the hosts still change their claims after ${ROUNDS_MAX} rounds`);
  }
}
