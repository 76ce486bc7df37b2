/** Networks and addresses in memory, as strict as the real ones about what the driver may do with them. */
import type { AddressHolder } from '../../../../../agent/overlay/ipam/interface.ts';
import type { Askers } from '../../../../../proto/ipam/holders.ts';
import { addressOf, lengthOf } from '../../../../../proto/prefix.ts';
import type { DriverAddresses } from '../../../../../agent/runtimes/docker/driver/deps.ts';
import { Signal } from '../../../../../agent/platform/base/signal.ts';
import type { Endpoint } from '../../../../../agent/overlay/endpoints/endpoint.ts';
import { FakeLinks } from '../../../overlay/endpoints/fake-links.ts';
import { OverlaydError } from '../../../../../agent/platform/base/errors.ts';
import type {
  NetworkDefinition,
  NetworkSpec,
  Networks,
} from '../../../../../agent/overlay/networks/interface.ts';
import { ADMINISTRATOR } from '../../../overlay/networks/roles.ts';

export class FakeNetworks extends FakeLinks implements Networks {
  readonly role = ADMINISTRATOR;
  readonly definitions = new Map<string, NetworkDefinition>();
  /** Never fires, because only the driver changes these networks. */
  readonly changed = new Signal();
  /** Hears the name of a network that is removed. */
  onRemoved: (name: string) => void = () => undefined;
  reserved: string[] = [];
  routed: string[] = [];
  readonly confirmed = new Set<string>();
  readonly #gone = new Set<string>();
  #made = 0;

  list(): NetworkDefinition[] {
    return [...this.definitions.values()];
  }

  find(nameOrId: string): NetworkDefinition | undefined {
    return this.list().find(({ id, name }) => id === nameOrId || name === nameOrId);
  }

  reservedSubnets(): string[] {
    return this.reserved;
  }

  routedPrefixes(): string[] {
    return this.routed;
  }

  confirmSubnets(subnets: readonly string[]): void {
    for (const subnet of subnets) this.confirmed.add(subnet);
  }

  isGone(id: string): boolean {
    return this.#gone.has(id);
  }

  create(spec: NetworkSpec): Promise<NetworkDefinition> {
    if (this.find(spec.name) !== undefined) throw new Error(`${spec.name} is there`);
    const number = ++this.#made;
    // As in creation.ts: with one family given, the other is not wanted; and no gateway is chosen.
    const isChosen = spec.subnet === undefined && spec.subnet6 === undefined;
    const definition: NetworkDefinition = {
      id: String(number).padStart(32, '0'),
      vni: 5000 + number,
      mtu: 1450,
      encrypted: false,
      internal: false,
      labels: {},
      createdBy: 'here',
      ...(isChosen && { subnet: `10.20${number}.0.0/16` }),
      ...spec,
    };
    this.definitions.set(definition.id, definition);
    return Promise.resolve(definition);
  }

  remove(nameOrId: string, { force }: { readonly force: boolean }): Promise<void> {
    const found = this.find(nameOrId);
    if (found === undefined) throw new Error(`no ${nameOrId}`);
    for (const { id, network } of this.taps.values()) {
      if (network !== found.id) continue;
      if (!force) throw new OverlaydError('OVL_NETWORK_BUSY', 'in use');
      this.taps.delete(id);
    }
    this.definitions.delete(found.id);
    this.#gone.add(found.id);
    this.onRemoved(found.name);
    return Promise.resolve();
  }

  override open(endpoint: Endpoint): void {
    if (this.find(endpoint.network) === undefined) throw new Error(`no network ${endpoint.network}`);
    super.open(endpoint);
  }
}

export class FakeAddresses implements DriverAddresses {
  readonly held = new Set<string>();
  /** The first that is given out. */
  first = 2;
  /** Belong to other hosts. */
  readonly foreign = new Set<string>();
  /** Containers that had addresses, those for whom some are kept, and who may have asked last. */
  readonly former = new Set<string>();
  kept: readonly AddressHolder[] = [];
  askers: Askers | undefined;
  readonly #networks: FakeNetworks;

  constructor(networks: FakeNetworks) {
    this.#networks = networks;
    // With a network all claims on its addresses go.
    networks.onRemoved = (name) => {
      for (const key of this.held) if (key.startsWith(`${name} `)) this.held.delete(key);
    };
  }

  request(
    id: string,
    options: {
      readonly address?: string;
      readonly family: 4 | 6;
      readonly purpose?: string;
      readonly askers?: Askers;
    },
  ): Promise<string> {
    this.askers = options.askers;
    const network = this.#networks.find(id);
    const subnet = options.family === 4 ? network?.subnet : network?.subnet6;
    if (network === undefined || subnet === undefined) return Promise.reject(new Error(`no subnet of ${id}`));
    const take = (ip: string): Promise<string> => {
      this.held.add(`${network.name} ${ip}`);
      return Promise.resolve(`${ip}/${lengthOf(subnet)}`);
    };
    const isFree = (ip: string): boolean =>
      ip !== network.gateway &&
      ip !== network.gateway6 &&
      !this.held.has(`${network.name} ${ip}`) &&
      !this.foreign.has(ip);
    if (options.address !== undefined) {
      if (isFree(options.address)) return take(options.address);
      return Promise.reject(new OverlaydError('OVL_ADDRESS_TAKEN', `${options.address} is taken`));
    }
    const start = addressOf(subnet).replace(/0$/, '');
    for (let last = this.first; last < 250; last++)
      if (isFree(`${start}${last}`)) return take(`${start}${last}`);
    return Promise.reject(new OverlaydError('OVL_ADDRESSES_EXHAUSTED', 'no address is left'));
  }

  release(id: string, address: string): Promise<void> {
    const name = this.#networks.find(id)?.name;
    if (name !== undefined && !this.held.delete(`${name} ${address}`))
      throw new Error(`${address} was not held`);
    return Promise.resolve();
  }

  formerHolders(): ReadonlySet<string> {
    return this.former;
  }

  keep(_network: string, _family: 4 | 6, fixed: Iterable<AddressHolder>): void {
    this.kept = [...fixed];
  }
}
