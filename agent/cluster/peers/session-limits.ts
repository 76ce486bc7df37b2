/**
 * Keeps each encrypted session limited to the VNIs that its peer may use.
 *
 * Rights belong to a name, but a session proves a key, and may outlive that key's hold on the name for a
 * moment. Such a session carries nothing. Otherwise a removed or replaced worker would get all networks.
 */
import type { State } from '../../../proto/state/replica/state.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import type { SessionLimit } from '../../datapath/dataplane/sessions.ts';

interface Parts {
  readonly state: Pick<State, 'identities' | 'rights'>;
  readonly dataplane: Pick<Dataplane, 'limitSession'>;
}

interface Holder {
  readonly name: string;
  /** The Ed25519 key in hex. */
  readonly identity: string | undefined;
}

export class SessionLimits {
  readonly #parts: Parts;
  /** By local index. */
  readonly #sessions = new Map<number, Holder & { vnis: SessionLimit }>();

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** Returns the limit with which the session must be installed. */
  add(localIndex: number, holder: Holder): SessionLimit {
    const vnis = this.#limitOf(holder);
    this.#sessions.set(localIndex, { ...holder, vnis });
    return vnis;
  }

  remove(localIndex: number): void {
    this.#sessions.delete(localIndex);
  }

  /** Call after a change of rights or identities. */
  update(): void {
    for (const [localIndex, session] of this.#sessions) {
      const vnis = this.#limitOf(session);
      if (vnis?.join() === session.vnis?.join()) continue;
      session.vnis = vnis;
      this.#parts.dataplane.limitSession(localIndex, vnis);
    }
  }

  #limitOf({ name, identity }: Holder): SessionLimit {
    const { identities, rights } = this.#parts.state;
    return identity !== undefined && identities.usableKeyOf(name) === identity ? rights.vnisOf(name) : [];
  }
}
