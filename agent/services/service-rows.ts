/**
 * Keeps services and their members in the packet core. Only changes are sent. The core's tables are bounded: what has no room is counted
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
  readonly members: readonly CoreMember[];
}

export interface CoreMember {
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
  readonly membersMax: number;
}

/** Of one service. */
export const MEMBERS_MAX = 256;

/** A service that is not in the core, or not whole. */
export interface LeftOut {
  readonly service: CoreService;
  /** The addresses of the members without room. Absent if the service itself has none. */
  readonly members?: readonly string[];
}

interface Row<Value> {
  readonly index: number;
  readonly value: Value;
}

interface ServiceRow {
  readonly index: number;
  /** All of this is in the core. */
  whole?: CoreService;
  readonly members: Map<string, Row<CoreMember>>;
}

export class ServiceRows {
  readonly #options: ServiceRowsOptions;
  readonly #rows = new Map<string, ServiceRow>();
  #members = 0;
  #leftOut: LeftOut[] = [];
  #changes: TableChange[] = [];

  constructor(options: ServiceRowsOptions) {
    this.#options = options;
  }

  /** What has no room now. */
  get refused(): { readonly services: number; readonly members: number } {
    return {
      services: this.#leftOut.filter(({ members }) => members === undefined).length,
      members: this.#leftOut.reduce((sum, { members = [] }) => sum + members.length, 0),
    };
  }

  get leftOut(): readonly LeftOut[] {
    return this.#leftOut;
  }

  /** In the core; undefined: it has no room there. */
  indexOf(service: Omit<CoreService, 'members'>): number | undefined {
    return this.#rows.get(keyOf(service))?.index;
  }

  /** The core has forgotten a network, with its services and members. */
  forget(network: number): void {
    for (const [key, row] of this.#rows) {
      const isService = key.startsWith(`${network} `);
      for (const [member, { value }] of row.members) {
        if (!isService && value.network !== network) continue;
        row.members.delete(member);
        this.#members--;
        delete row.whole;
      }
      if (isService) this.#rows.delete(key);
    }
  }

  /** `spare` services get only the room that `wanted` leaves, and are not counted as refused. */
  follow(wanted: readonly CoreService[], spare: readonly CoreService[] = []): void {
    const services = new Map(wanted.map((service) => [keyOf(service), service]));
    let members = wanted.reduce((sum, service) => sum + service.members.length, 0);
    for (const service of spare) {
      members += service.members.length;
      if (services.size >= this.#options.servicesMax || members > this.#options.membersMax) break;
      getOrInsert(services, keyOf(service), () => service);
    }
    this.#leftOut = [];
    // Removals first: they make room.
    for (const [key, row] of this.#rows) {
      const service = services.get(key);
      if (service === undefined) {
        this.#members -= row.members.size;
        this.#rows.delete(key);
        this.#changes.push({ op: 'service-del', service: row.index });
      } else if (service !== row.whole) this.#dropMembers(row, new Set(service.members.map(keyOf)));
    }
    const free = firstFree(
      new Set(Array.from(this.#rows.values(), ({ index }) => index)),
      this.#options.firstIndex,
    );
    for (const [key, service] of services) {
      const row = this.#rows.get(key) ?? this.#add(key, service, free);
      if (row === undefined) this.#leftOut.push({ service });
      else if (row.whole !== service) this.#putMembers(row, service);
    }
    const changes = this.#changes;
    this.#changes = [];
    if (changes.length > 0) this.#options.dataplane.apply(changes);
  }

  #add(key: string, service: CoreService, free: Generator<number>): ServiceRow | undefined {
    if (this.#rows.size >= this.#options.servicesMax) return undefined;
    const row = { index: free.next().value, members: new Map<string, Row<CoreMember>>() };
    const { network, ip, protocol, port } = service;
    this.#rows.set(key, row);
    this.#changes.push({ op: 'service-put', service: row.index, network, ip, protocol, port });
    return row;
  }

  #dropMembers({ index: service, members }: ServiceRow, kept: ReadonlySet<string>): void {
    for (const [key, { index: member }] of members) {
      if (kept.has(key)) continue;
      members.delete(key);
      this.#members--;
      this.#changes.push({ op: 'member-del', service, member });
    }
  }

  #putMembers(row: ServiceRow, wanted: CoreService): void {
    const { index: service, members } = row;
    const refused: string[] = [];
    const free = firstFree(new Set(Array.from(members.values(), ({ index }) => index)));
    for (const value of wanted.members) {
      const key = keyOf(value);
      const before = members.get(key);
      if (before?.value.isDraining === value.isDraining) continue;
      if (
        before === undefined &&
        (members.size >= MEMBERS_MAX || this.#members >= this.#options.membersMax)
      ) {
        refused.push(value.ip);
        continue;
      }
      const member = before?.index ?? free.next().value;
      if (before === undefined) this.#members++;
      members.set(key, { index: member, value });
      this.#changes.push({ op: 'member-put', service, member, ...value });
    }
    if (refused.length === 0) row.whole = wanted;
    else {
      delete row.whole;
      this.#leftOut.push({ service: wanted, members: refused });
    }
  }
}

function keyOf({
  network,
  ip,
  port,
  protocol = 0,
}: Omit<CoreService, 'members' | 'protocol'> & { protocol?: number }): string {
  return `${network} ${ip} ${port} ${protocol}`;
}

/** Numbers that are not taken, in order. */
function* firstFree(taken: ReadonlySet<number>, from = 0): Generator<number, never> {
  for (let index = from; ; index++) if (!taken.has(index)) yield index;
}
