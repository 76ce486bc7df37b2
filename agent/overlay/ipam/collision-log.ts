/** Logs each address collision once while it lasts. At most REPORTED_MAX collisions are logged at a time. */
import type { Log } from '../../platform/base/log.ts';
import type { AddressCollision } from './interface.ts';

const REPORTED_MAX = 256;

export class CollisionLog {
  readonly #log: Log;
  readonly #reported = new Set<string>();

  constructor(log: Log) {
    this.#log = log;
  }

  report(
    network: { readonly id: string; readonly name: string },
    collisions: readonly AddressCollision[],
  ): void {
    const current = new Map<string, AddressCollision>();
    for (const collision of collisions) {
      const { address, hosts, kind } = collision;
      // Reclaimed addresses were already logged when the range was lost.
      if (kind !== 'reclaimed') current.set(`${network.id} ${address} ${kind} ${hosts.join()}`, collision);
    }
    for (const key of this.#reported)
      if (key.startsWith(network.id) && !current.has(key)) this.#reported.delete(key);
    for (const [key, collision] of current) {
      if (this.#reported.has(key) || this.#reported.size >= REPORTED_MAX) continue;
      this.#reported.add(key);
      this.#write(network.name, collision);
    }
  }

  #write(network: string, { address, hosts, owner, kind }: AddressCollision): void {
    const facts = { network, ip: address, peers: hosts, owner };
    const log = this.#log;
    if (kind === 'foreign')
      log.info(
        facts,
        `${address} is in use outside of its host's range; the owner of the range does not allocate it`,
      );
    else if (kind === 'docker-range')
      log.warn(
        facts,
        `${address} is in the range that another host's Docker allocates from and may be assigned twice; change it`,
      );
    else log.warn(facts, `duplicate address ${address}: change one of the two`);
  }
}
