/**
 * The endpoints that this host's clients reach by a name: one copy of each container (copies.ts), and for the
 * client of a Compose project no container of another project (projects.ts).
 *
 * Both rules keep a name for a container that is not running. A stopped container has no record, so its host
 * is asked whether it still exists. The name is released only if that host denies it twice, because the
 * record of a container that has just started may be on its way. A host that is down frees the name for a
 * rival, but never for another project.
 */
import { nameKey } from '../../../proto/services/containers.ts';
import { Copies, yieldsName } from '../../../proto/services/copies.ts';
import type { Absence, ChosenEndpoint, CopyChoice, NameConflict } from '../../../proto/services/copies.ts';
import { ProjectClaims } from '../../../proto/services/projects.ts';
import type { ProjectClaim } from '../../../proto/services/projects.ts';
import { HOLD_MS } from '../../../proto/services/stable-addresses.ts';
import { DEAD_HOLD_MS } from '../../../proto/state/replica/options.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { Winner } from '../../../proto/view/network-table.ts';

export interface StoredChoices {
  readonly vni: number;
  readonly copies: readonly CopyChoice[];
  readonly claims: readonly ProjectClaim[];
}

export interface ChosenViewOptions {
  readonly view: Pick<ForwardingView, 'winners' | 'named' | 'endpointWith'>;
  readonly restored: readonly StoredChoices[];
  readonly now: () => number;
  /** Whether the records of all hosts in a network have arrived. */
  readonly isComplete: (vni: number) => boolean;
  readonly isAlive: (host: string) => boolean;
  /** Whether a host that is not alive still belongs to the cluster. */
  readonly isDown: (host: string) => boolean;
  /** The names of a host's stopped containers on a network; undefined if unknown. Never rejects. */
  readonly stoppedOn: (vni: number, host: string) => Promise<readonly string[] | undefined>;
}

interface Network {
  readonly copies: Copies;
  readonly claims: ProjectClaims;
  endpoints: ReadonlySet<Winner>;
  isOutdated: boolean;
}

interface Inquiry {
  nextMs: number;
  /** When the host was last seen alive during the absence. */
  aliveMs: number;
  /** How often in a row the host has answered that it lacks the container. */
  denials: number;
}

/** The pause between two requests while a rival waits, and before the request that confirms a denial. */
export const ASK_MS = 3_000;
const DENIALS = 2;

export class ChosenView {
  readonly #options: ChosenViewOptions;
  /** A network stays here when this host leaves it, because its last client may just be restarting. */
  readonly #networks = new Map<number, Network>();
  readonly #inquiries = new WeakMap<Absence, Inquiry>();

  constructor(options: ChosenViewOptions) {
    this.#options = options;
    for (const stored of options.restored) this.#networks.set(stored.vni, this.#open(stored));
  }

  /** All endpoints, including the copies that yield. Reading them also brings the choices up to date. */
  *winners(vni: number): Iterable<ChosenEndpoint> {
    const { copies } = this.#refresh(vni);
    for (const endpoint of this.#options.view.winners(vni)) yield copies.mark(endpoint);
  }

  /** The endpoints that a client reaches by a name. `project` is the client's Compose project. */
  named(vni: number, name: string, project?: string): readonly ChosenEndpoint[] {
    const { copies, claims } = this.#networks.get(vni) ?? this.#refresh(vni);
    const sharing = this.#options.view.named(vni, name).map((endpoint) => copies.mark(endpoint));
    const ofProject = project === undefined ? undefined : claims.select(project, name, sharing);
    return ofProject ?? sharing.filter((endpoint) => !yieldsName(endpoint, name));
  }

  /** Whether any container has the name, even one that no client reaches by it. */
  hasName(vni: number, name: string): boolean {
    return this.#options.view.named(vni, name).length > 0;
  }

  endpointWith(vni: number, ip: string): ChosenEndpoint | undefined {
    const endpoint = this.#options.view.endpointWith(vni, ip);
    return endpoint && (this.#networks.get(vni)?.copies.mark(endpoint) ?? endpoint);
  }

  /** The names that a Compose project claims. */
  claimedNames(vni: number, project: string): Iterable<string> {
    return this.#networks.get(vni)?.claims.namesOf(project) ?? [];
  }

  conflicts(vni: number): NameConflict[] {
    return this.#refresh(vni).copies.conflicts();
  }

  stored(): StoredChoices[] {
    return [...this.#networks.keys()]
      .map((vni) => {
        const { copies, claims } = this.#refresh(vni);
        return { vni, copies: copies.stored(), claims: claims.stored() };
      })
      .filter(({ copies, claims }) => copies.length + claims.length > 0);
  }

  /** Call when the endpoints of the underlying view have changed. */
  markOutdated(): void {
    for (const network of this.#networks.values()) network.isOutdated = true;
  }

  /** Call about once a second. Returns true if a name was released. */
  update(): boolean {
    let hasChanged = false;

    for (const vni of this.#networks.keys()) {
      const { copies, claims } = this.#refresh(vni);
      const requests = new Map<string, ReturnType<ChosenViewOptions['stoppedOn']>>();
      const stoppedOn = (host: string): Promise<readonly string[] | undefined> =>
        requests.getOrInsertComputed(host, () => this.#options.stoppedOn(vni, host));

      for (const keeper of [copies, claims]) {
        for (const [key, absence] of keeper.absences) {
          if (!this.#isOver(absence, stoppedOn)) continue;
          keeper.release(key);
          hasChanged = true;
        }
      }
      copies.update(this.#options.now(), () => this.#options.isComplete(vni));
    }
    return hasChanged;
  }

  /**
   * Asks the container's host when that is due. Without a rival, a name is kept for as long as a virtual IP,
   * so that a project can be taken down and started again in any order.
   */
  #isOver(absence: Absence, stoppedOn: (host: string) => Promise<readonly string[] | undefined>): boolean {
    const { isAlive, isDown } = this.#options;
    const { host, container, sinceMs, hasRival } = absence;
    const now = this.#options.now();
    const pauseMs = hasRival ? ASK_MS : HOLD_MS;
    const inquiry = this.#inquiries.getOrInsert(absence, {
      nextMs: sinceMs + pauseMs,
      aliveMs: sinceMs,
      denials: 0,
    });
    if (!isAlive(host)) {
      const downMs = now - inquiry.aliveMs;
      return hasRival ? downMs >= DEAD_HOLD_MS : downMs >= HOLD_MS && !isDown(host);
    }

    inquiry.aliveMs = now;
    if (inquiry.denials >= DENIALS) return true;
    if (now < inquiry.nextMs) return false;

    inquiry.nextMs = Infinity;
    void stoppedOn(host).then((stopped) => {
      const isDenied = stopped?.every((name) => nameKey(name) !== nameKey(container)) === true;
      inquiry.denials = isDenied ? inquiry.denials + 1 : 0;
      inquiry.nextMs = this.#options.now() + (isDenied ? ASK_MS : pauseMs);
    });
    return false;
  }

  #open({ copies, claims }: Omit<StoredChoices, 'vni'>): Network {
    return {
      copies: new Copies(copies),
      claims: new ProjectClaims(this.#options.now(), claims),
      endpoints: new Set(),
      isOutdated: true,
    };
  }

  #refresh(vni: number): Network {
    const network = this.#networks.getOrInsertComputed(vni, () => this.#open({ copies: [], claims: [] }));
    if (!network.isOutdated) return network;

    const { view, isComplete } = this.#options;
    const { copies, claims, endpoints: before } = network;
    const now = this.#options.now();
    const after = new Set([...view.winners(vni)].filter(({ name }) => name !== ''));
    for (const endpoint of before.difference(after)) {
      copies.delete(endpoint);
      claims.delete(now, endpoint);
    }
    for (const endpoint of after.difference(before)) {
      copies.add(endpoint);
      claims.add(endpoint);
    }

    network.endpoints = after;
    network.isOutdated = false;
    copies.update(now, () => isComplete(vni));
    return network;
  }
}
