/** The services of one network, with the virtual IPs that this host and the other hosts have given them. */
import { AddressClaims } from '../../../proto/services/address-claims.ts';
import type { ClaimState } from '../../../proto/services/address-claims.ts';
import type { AddressSpace } from '../../../proto/services/address.ts';
import { backendsOf } from '../../../proto/services/backends.ts';
import { formerAddresses } from '../../../proto/services/former-range.ts';
import type { FormerName } from '../../../proto/services/former-range.ts';
import type { Service } from '../../../proto/services/services.ts';
import { StableAddresses } from '../../../proto/services/stable-addresses.ts';
import type { BalancedName, BalancedNames } from '../../../proto/services/stable-addresses.ts';
import type { VirtualIps } from '../ipam/service-blocks.ts';
import type { ChosenView } from './chosen-view.ts';
import type { VipHolders } from './names-file.ts';

export interface NetworkNamesOptions {
  readonly self: string;
  readonly view: Pick<ChosenView, 'winners' | 'named'>;
  readonly state: ClaimState;
  /** The subnets of the network with this ID. Undefined if its definition is unknown. */
  readonly spacesOf: (id: string) => readonly AddressSpace[] | undefined;
  /** Whether a container or a machine has the address. */
  readonly isTaken: (vni: number, ip: string) => boolean;
  /** Whether the records of all hosts in a network have arrived. */
  readonly isComplete: (vni: number) => boolean;
  /** Until 0.10.0: the addresses of the local containers that 0.8.0 has started on a network. */
  readonly formerClients: (vni: number) => ReadonlySet<string>;
}

export class NetworkNames {
  /** The network's subnets at the last `update`. */
  spaces: readonly AddressSpace[] | undefined;
  readonly #options: NetworkNamesOptions;
  readonly #vni: number;
  readonly #addresses: StableAddresses;
  readonly #claims: AddressClaims;
  #names: BalancedNames = { services: new Map(), held: new Map(), claims: [] };
  /** Until 0.10.0: the virtual IPs of 0.8.0, for as long as a container from that time runs. */
  #formerNames: readonly FormerName[];
  #former = new Map<string, BalancedName>();
  #announcedNames: ReadonlySet<string> = new Set();

  constructor(vni: number, options: NetworkNamesOptions, restored: VipHolders) {
    this.#options = options;
    this.#vni = vni;
    this.#addresses = new StableAddresses(vni, options.view, restored.held);
    this.#claims = new AddressClaims(options.self, vni, options.state);
    this.#formerNames = restored.services;
  }

  get services(): ReadonlyMap<string, Service> {
    return this.#names.services;
  }

  /** The names that hold a virtual IP, including those with one container or none. */
  get held(): ReadonlyMap<string, BalancedName> {
    return this.#names.held;
  }

  /** Until 0.10.0: the names with their virtual IPs of 0.8.0. */
  get former(): ReadonlyMap<string, BalancedName> {
    return this.#former;
  }

  /** Whether the next `update` will end the provisional choices, or take an address from a name. */
  get isOutdated(): boolean {
    const { isComplete, isTaken } = this.#options;
    if (!this.#addresses.hasBeenComplete && isComplete(this.#vni)) return true;
    return this.held.values().some(({ addresses }) => addresses.some((ip) => isTaken(this.#vni, ip)));
  }

  update(now: number, id: string): void {
    const { view, spacesOf, isTaken, isComplete, formerClients } = this.#options;
    const vni = this.#vni;
    this.spaces = spacesOf(id);
    this.#names = this.#addresses.read(now, {
      spaces: this.spaces,
      isTaken: (ip) => isTaken(vni, ip),
      claims: this.#claims.ofOthers(),
      isComplete: isComplete(vni),
    });

    if (this.#formerNames.length > 0 && formerClients(vni).size === 0) this.#formerNames = [];
    this.#former = new Map(
      this.#formerNames.map((each) => {
        const { name } = each;
        return [
          name,
          { name, addresses: formerAddresses(vni, each), backends: backendsOf(view.named(vni, name)) },
        ];
      }),
    );
  }

  /** Tells the other hosts the addresses of the last `update`. */
  announce(now: number): void {
    this.#announcedNames = new Set(this.#claims.announce(now, this.#names.claims).map(({ name }) => name));
  }

  /** A name that has moved has further addresses, which only this host may hold. */
  virtualIps(): VirtualIps {
    const held = [...this.held.values()];
    const announced = held.filter(
      ({ name, addresses }) =>
        this.#announcedNames.has(name) || addresses.length > (this.spaces?.length ?? 0),
    );
    return {
      held: new Set(held.flatMap(({ addresses }) => addresses)),
      announced: announced.flatMap(({ addresses }) => addresses),
    };
  }

  withdraw(now: number): void {
    this.#claims.announce(now, []);
  }

  /** Call when a client gets the virtual IPs of a service. */
  noteResolved(service: Service): void {
    this.#addresses.noteResolved(service);
  }

  /** The name that a virtual IP leads to. */
  nameAt(ip: string): BalancedName | undefined {
    return [...this.held.values(), ...this.#former.values()].find(({ addresses }) => addresses.includes(ip));
  }

  stored(): VipHolders {
    const held = Array.from(this.held.values(), ({ name, addresses }) => ({ name, addresses }));
    return { held, services: this.#formerNames };
  }
}
