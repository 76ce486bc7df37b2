/**
 * Reserves `--aux-address`es. Docker requests them before it creates the network. So they are saved first,
 * and claimed in the cluster when the pool's network is known, and again if that network was removed and
 * recreated. If another host reserved the same address with the same options, that host has it.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { KeyedQueue } from '../../../platform/base/serial-queue.ts';
import type { NetworkDefinition } from '../../../overlay/networks/interface.ts';
import type { AddressRecord, PoolRecord } from './driver-store.ts';
import type { DriverDeps } from './deps.ts';

type Overlay = Pick<NetworkDefinition, 'id' | 'name' | 'gateway' | 'gateway6'>;

export class Reservations {
  readonly #deps: Pick<DriverDeps, 'store' | 'networks' | 'addresses' | 'log'>;
  /** Serialized by pool, because two concurrent claims would look like two hosts. */
  readonly #queue = new KeyedQueue();
  /** Network in which an address could not be claimed, by pool and address; logged once. */
  readonly #tried = new Map<string, string>();

  constructor(deps: Pick<DriverDeps, 'store' | 'networks' | 'addresses' | 'log'>) {
    this.#deps = deps;
  }

  /** Claims addresses that were not tried in this network yet, or all unclaimed ones. Does not throw. */
  async claim(pool: PoolRecord, overlay: Overlay, what: 'new' | 'all' = 'new'): Promise<void> {
    const isOpen = (address: AddressRecord): boolean => this.#isOpen(address, overlay, what);
    const { store } = this.#deps;
    // Thousands of containers may start on it.
    if (!store.addresses(pool.id).some(isOpen)) return;
    await this.#queue.run(pool.id, async () => {
      for (const address of store.addresses(pool.id).filter(isOpen))
        await this.#claim(pool, address, overlay);
    });
  }

  #isOpen(address: AddressRecord, { id, gateway, gateway6 }: Overlay, what: 'new' | 'all'): boolean {
    const { use, ip, claimedIn } = address;
    // The network reserves its gateways itself.
    if (use !== 'reserved' || ip === gateway || ip === gateway6) return false;
    if (claimedIn !== undefined && this.#deps.networks.find(claimedIn)?.id === id) return false;
    return what === 'all' || this.#tried.get(keyOf(address)) !== id;
  }

  async #claim({ family }: PoolRecord, address: AddressRecord, { id, name }: Overlay): Promise<void> {
    const { store, addresses, log } = this.#deps;
    const { pool, ip } = address;
    const isNews = this.#tried.get(keyOf(address)) !== id;
    this.#tried.set(keyOf(address), id);
    try {
      await addresses.request(id, { address: ip, family, purpose: 'reserved' });
      this.#tried.delete(keyOf(address));
      await this.#keep(address, id);
    } catch (err) {
      // A container here was just getting the address when it was reserved.
      if (!isNews || store.address(pool, ip)?.claimedIn === id) return;
      const fields = { err, network: name, ip };
      if (err instanceof OverlaydError && err.code === 'OVL_ADDRESS_TAKEN') {
        log.info(fields, 'an --aux-address of Docker is already reserved or used by another host');
      } else log.warn(fields, 'an --aux-address of Docker could not be reserved');
    }
  }

  /** Records the claim, unless Docker has released the address meanwhile or saving fails. */
  async #keep(address: AddressRecord, id: string): Promise<void> {
    const { store, addresses } = this.#deps;
    const { pool, ip } = address;
    try {
      if (store.address(pool, ip)?.use === 'reserved') {
        store.putAddress({ ...address, claimedIn: id });
        return;
      }
    } catch (error) {
      await addresses.release(id, ip);
      throw error;
    }
    await addresses.release(id, ip);
  }
}

function keyOf({ pool, ip }: AddressRecord): string {
  return `${pool} ${ip}`;
}
