/**
 * Keeps services and their backends in the packet core. Only changes are sent. The core's tables are bounded: what has no room is counted
 * and gets it when some is free; what is there stays.
 */
import { getOrInsert } from '../../proto/maps.ts';
import type { Dataplane, TableChange } from '../dataplane/dataplane.ts';

/** A service as the core has it: one address. */
export interface CoreService {
  /** In the data path. */
  readonly network: number;
  readonly ip: string;
  /** IANA number; 0: all. */
  readonly protocol: number;
  /** 0: all. */
  readonly port: number;
  readonly backends: readonly CoreBackend[];
}

export interface CoreBackend {
  readonly network: number;
  readonly ip: string;
  /** 0: that which the client asked for. */
  readonly port: number;
  /** It keeps its connections, and gets no new ones. */
  readonly isDraining: boolean;
}

export interface ServiceRowsOptions {
  readonly dataplane: Pick<Dataplane, 'apply'>;
  /** Indexes in the core that are to be used, from the first on. */
  readonly firstIndex: number;
  readonly servicesMax: number;
  /** Of all services. */
  readonly backendsMax: number;
}

/** Of one service. */
export const BACKENDS_MAX = 256;

/** A service that is not in the core, or not installed. */
export interface LeftOut {
  readonly service: CoreService;
  /** The addresses of the backends without room. Absent if the service itself has none. */
  readonly backends?: readonly string[];
}

interface Row<Value> {
  readonly index: number;
  readonly value: Value;
}

interface ServiceRow {
  readonly index: number;
  /** All of this is in the core. */
  installed?: CoreService;
  readonly backends: Map<string, Row<CoreBackend>>;
}

export class ServiceRows {
  readonly #options: ServiceRowsOptions;
  readonly #rows = new Map<string, ServiceRow>();
  #backends = 0;
  #leftOut: LeftOut[] = [];
  #changes: TableChange[] = [];

  constructor(options: ServiceRowsOptions) {
    this.#options = options;
  }

  /** What has no room now. */
  get refused(): { readonly services: number; readonly backends: number } {
    return {
      services: this.#leftOut.filter(({ backends }) => backends === undefined).length,
      backends: this.#leftOut.reduce((sum, { backends = [] }) => sum + backends.length, 0),
    };
  }

  get leftOut(): readonly LeftOut[] {
    return this.#leftOut;
  }

  /** In the core; undefined: it has no room there. */
  indexOf(service: Omit<CoreService, 'backends'>): number | undefined {
    return this.#rows.get(keyOf(service))?.index;
  }

  /** The core has forgotten a network, with its services and backends. */
  forget(network: number): void {
    for (const [key, row] of this.#rows) {
      const isService = key.startsWith(`${network} `);
      for (const [backend, { value }] of row.backends) {
        if (!isService && value.network !== network) continue;
        row.backends.delete(backend);
        this.#backends--;
        delete row.installed;
      }
      if (isService) this.#rows.delete(key);
    }
  }

  /** `spare` services get only the room that `wanted` leaves, and are not counted as refused. */
  update(wanted: readonly CoreService[], spare: readonly CoreService[] = []): void {
    const services = new Map(wanted.map((service) => [keyOf(service), service]));
    let backends = wanted.reduce((sum, service) => sum + service.backends.length, 0);
    for (const service of spare) {
      backends += service.backends.length;
      if (services.size >= this.#options.servicesMax || backends > this.#options.backendsMax) break;
      getOrInsert(services, keyOf(service), () => service);
    }
    this.#leftOut = [];
    // Removals first: they make room.
    for (const [key, row] of this.#rows) {
      const service = services.get(key);
      if (service === undefined) {
        this.#backends -= row.backends.size;
        this.#rows.delete(key);
        this.#changes.push({ op: 'service-del', service: row.index });
      } else if (service !== row.installed) this.#dropBackends(row, new Set(service.backends.map(keyOf)));
    }
    const free = firstFree(
      new Set(Array.from(this.#rows.values(), ({ index }) => index)),
      this.#options.firstIndex,
    );
    for (const [key, service] of services) {
      const row = this.#rows.get(key) ?? this.#add(key, service, free);
      if (row === undefined) this.#leftOut.push({ service });
      else if (row.installed !== service) this.#putBackends(row, service);
    }
    const changes = this.#changes;
    this.#changes = [];
    if (changes.length > 0) this.#options.dataplane.apply(changes);
  }

  #add(key: string, service: CoreService, free: Generator<number>): ServiceRow | undefined {
    if (this.#rows.size >= this.#options.servicesMax) return undefined;
    const row = { index: free.next().value, backends: new Map<string, Row<CoreBackend>>() };
    const { network, ip, protocol, port } = service;
    this.#rows.set(key, row);
    this.#changes.push({ op: 'service-put', service: row.index, network, ip, protocol, port });
    return row;
  }

  #dropBackends({ index: service, backends }: ServiceRow, kept: ReadonlySet<string>): void {
    for (const [key, { index: backend }] of backends) {
      if (kept.has(key)) continue;
      backends.delete(key);
      this.#backends--;
      this.#changes.push({ op: 'member-del', service, member: backend });
    }
  }

  #putBackends(row: ServiceRow, wanted: CoreService): void {
    const { index: service, backends } = row;
    const refused: string[] = [];
    const free = firstFree(new Set(Array.from(backends.values(), ({ index }) => index)));
    for (const value of wanted.backends) {
      const key = keyOf(value);
      const before = backends.get(key);
      if (before?.value.isDraining === value.isDraining) continue;
      if (
        before === undefined &&
        (backends.size >= BACKENDS_MAX || this.#backends >= this.#options.backendsMax)
      ) {
        refused.push(value.ip);
        continue;
      }
      const backend = before?.index ?? free.next().value;
      if (before === undefined) this.#backends++;
      backends.set(key, { index: backend, value });
      this.#changes.push({ op: 'member-put', service, member: backend, ...value });
    }
    if (refused.length === 0) row.installed = wanted;
    else {
      delete row.installed;
      this.#leftOut.push({ service: wanted, backends: refused });
    }
  }
}

function keyOf({
  network,
  ip,
  port,
  protocol = 0,
}: Omit<CoreService, 'backends' | 'protocol'> & { protocol?: number }): string {
  return `${network} ${ip} ${port} ${protocol}`;
}

/** Numbers that are not taken, in order. */
function* firstFree(taken: ReadonlySet<number>, from = 0): Generator<number, never> {
  for (let index = from; ; index++) if (!taken.has(index)) yield index;
}
