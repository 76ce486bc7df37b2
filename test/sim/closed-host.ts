/**
 * A simulated host of a closed cluster: state, enrolment and gossip keys, connected as the agent connects
 * them.
 */
import { toHex } from '../../proto/bytes.ts';
import { Enrolment } from '../../proto/enrolment/enrolment.ts';
import type {
  EnrolmentEvent,
  Host,
  InviteOptions,
  RevokeOutcome,
  SavedCluster,
} from '../../proto/enrolment/interface.ts';
import { ClusterKeysDriver } from '../../proto/keyring/cluster-keys-driver.ts';
import { ClusterRing } from '../../proto/keyring/cluster-ring.ts';
import type { SavedClusterRing } from '../../proto/keyring/cluster-ring.ts';
import { Keyring } from '../../proto/memberlist/keyring.ts';
import type { StateChange } from '../../proto/state/interface.ts';
import { answerBanned, feedState, sendState } from '../../proto/state/replica/over-swim.ts';
import { State } from '../../proto/state/replica/state.ts';
import type { IdentityList } from '../../proto/state/trust/identities.ts';
import type { RevocationAction } from '../../proto/state/trust/revocation.ts';
import { announcedKeys, decodeMeta, encodeMeta } from '../../proto/swim/meta.ts';
import { relocatedMeta, relocationCheck } from '../../proto/swim/relocation.ts';
import type { EncryptionDeps } from '../../proto/swim/encryption.ts';
import type { SwimEvent } from '../../proto/swim/interface.ts';
import type { Swim } from '../../proto/swim/swim.ts';
import { cheapAead } from './cheap-aead.ts';
import type { Identity } from './cheap-identity.ts';
import type { SimRouter } from './router.ts';
import type { LifeOfNode, SimLayer, SimNode } from './sim-node.ts';
import type { Simulation } from './simulation.ts';

export interface ClosedHostOptions {
  readonly name: string;
  readonly ip: string;
  /** The router in front of this host. `ip` is then its private address. */
  readonly router?: SimRouter;
  readonly identity: Identity;
  readonly listed?: IdentityList;
  /** Its gossip stays unencrypted, as in an open cluster. */
  readonly isOpen?: boolean;
  /** The interval of scheduled key rotations; by default there are none. */
  readonly rekeyMs?: number;
  /** The bits of `CAPABILITY` that it announces. */
  readonly capabilities?: number;
  /** The version that it announces. */
  readonly version?: string;
  /** See SwimOptions. */
  readonly oldestVersion?: string;
  /** Starts with a copy of this host's disk. */
  readonly copyOf?: ClosedHost;
}

interface Running {
  readonly state: State;
  readonly keyring: Keyring;
  enrolment?: Enrolment;
}

export const HOUR_MS = 3_600_000;
const KEYS_EVERY_MS = 1_000;

export class ClosedHost implements Host {
  readonly name: string;
  readonly keyHex: string;
  readonly node: SimNode;
  readonly signer: Identity['signer'];
  /** All events of all runs. */
  readonly events: EnrolmentEvent[] = [];
  saved: SavedCluster | undefined;
  /** See ClosedHostOptions. A change takes effect at the next start. */
  capabilities: number;
  /** See ClosedHostOptions. A change takes effect at the next start. */
  version: string | undefined;
  /** Called before `saved` changes. It throws to simulate a full disk. */
  onSave: ((saved: SavedCluster) => void) | undefined;
  /** Called with the bytes that this host gives as its gossip keys. */
  onGive: ((bytes: Uint8Array) => void) | undefined;
  /** Called for each record that changes. */
  onChange: ((change: StateChange) => void) | undefined;
  /** Returns true for an event that is not meant for the state layer. */
  takesEvent: ((now: number, event: SwimEvent) => boolean) | undefined;
  readonly #options: ClosedHostOptions;
  #savedRing: SavedClusterRing = { keys: [], ageMs: 0, adoption: undefined };
  #running!: Running;

  constructor(sim: Simulation, options: ClosedHostOptions) {
    const { name, ip, router, identity, copyOf } = options;
    this.capabilities = options.capabilities ?? 0;
    this.version = options.version;
    this.name = name;
    this.keyHex = toHex(identity.signer.publicKey);
    this.signer = identity.signer;
    this.#options = options;
    if (copyOf !== undefined) {
      this.saved = copyOf.saved;
      this.#savedRing = copyOf.#savedRing;
    }
    const encryption = (): EncryptionDeps | undefined =>
      options.isOpen
        ? undefined
        : { aead: cheapAead, keyring: this.#running.keyring, mode: 'required', announcedKeys };
    this.node = sim.addNode({
      name,
      ip: router?.inside(ip) ?? ip,
      announcedIp: router && ip,
      keepEvents: false,
      oldestVersion: options.oldestVersion,
      layer: (life) => this.#start(life),
      encryption,
    });
  }

  get enrolment(): Enrolment {
    return this.#running.enrolment!;
  }

  get state(): State {
    return this.#running.state;
  }

  /** The fingerprints of its gossip keys, the primary first. */
  get keys(): readonly string[] {
    return this.#running.keyring.fingerprints;
  }

  /** False while it holds no key, or one from before the latest revocation. */
  get hasOnlyFitKeys(): boolean {
    const { keys } = this.#savedRing;
    const { cluster, revokedHash } = this.enrolment;
    return keys.length > 0 && keys.every(({ basis }) => basis === `${cluster?.id}${revokedHash}`);
  }

  get members(): string[] {
    return [...this.enrolment.members().keys()];
  }

  do<T>(command: (enrolment: Enrolment, now: number) => T): T {
    let result!: T;
    this.node.do((_swim, now) => void (result = command(this.enrolment, now)));
    return result;
  }

  found(adopt?: readonly Host[]): void {
    this.do((enrolment, now) => enrolment.found(now, { isEncryptedByDefault: false, adopt }));
  }

  invite(options: Partial<InviteOptions> = {}): { token: string; id: string } {
    return this.do((enrolment, now) => enrolment.invite(now, { ttlMs: HOUR_MS, ...options }));
  }

  cancel(id: string): void {
    this.do((enrolment, now) => enrolment.cancelInvitation(now, id));
  }

  join(token: string): void {
    this.do((enrolment, now) => enrolment.join(now, token));
  }

  revoke(
    { name, keyHex, node }: ClosedHost,
    action: RevocationAction = 'revoke',
    andInvited = false,
  ): RevokeOutcome {
    return this.do((enrolment, now) =>
      enrolment.revoke(now, { action, name, keyHex, addr: node.announced }, andInvited),
    );
  }

  /** Moves to the stand-in, as the agent does after a member has failed to connect to this host. */
  announceStandIn(): void {
    this.node.announcedIp = this.enrolment.standIn!;
    const to = this.node.announced;
    this.node.do((swim, now) => {
      const before = decodeMeta(swim.self.meta)!;
      swim.relocate(now, to, relocatedMeta(this.signer, this.name, before, to, { ...to, port: 4789 }));
      this.enrolment.renewUplinks(now);
    });
  }

  /** Returns a function that restarts this host with the disk that it has now. */
  backUp(): () => void {
    const [saved, ring] = [this.saved, this.#savedRing];
    return () => {
      this.saved = saved;
      this.#savedRing = ring;
      this.restart();
    };
  }

  restart(): void {
    this.node.crash();
    this.node.start();
  }

  #start(life: LifeOfNode): SimLayer {
    const { name, rng, wall, lag } = life;
    const { identity, listed } = this.#options;
    const epoch = BigInt(Math.floor(wall()) + life.life);
    // The ages of the stored revocations survive a restart.
    const stored = new Set(this.saved?.revocations);
    const before = stored.size > 0 ? (this.#running?.state.revocations.saved() ?? []) : [];
    const revocations = before.filter(({ bytes }) => stored.has(toHex(bytes)));
    const state = new State(
      { node: name, epoch },
      { ...identity, rng, wall, lag, identities: { listed }, revocations },
    );
    const { capabilities } = this;
    const running: Running = { state, keyring: Keyring.empty() };
    this.#running = running;
    let keys: ClusterKeysDriver | undefined;
    let keysMs = 0;
    return {
      delegate: state.delegate,
      isSignedRelocation: relocationCheck(state.identities, identity.verifier),
      meta: encodeMeta({
        stateProtocolMin: 1,
        stateProtocolMax: 1,
        epoch,
        capabilities,
        version: this.version,
      }),
      handleEvent: (now, event, swim) => {
        if (this.takesEvent?.(now, event) === true) return;
        feedState(now, state, event);
        answerBanned(now, state, event, swim);
      },
      handleDeadline: (now) => {
        if (state.nextDeadline() <= now) state.handleDeadline(now);
        running.enrolment?.run(now);
        if (now < keysMs) return;
        keysMs = now + KEYS_EVERY_MS;
        if (!this.#options.isOpen) keys?.run(now);
      },
      nextDeadline: () => Math.min(state.nextDeadline(), running.enrolment?.nextDeadline() ?? 0, keysMs),
      pump: (now, swim) => {
        keys ??= this.#open(life, running, swim);
        for (let change = state.pollChange(); change !== undefined; change = state.pollChange())
          this.onChange?.(change);
        sendState(now, state, swim);
      },
    };
  }

  #open({ name, rng, now: startMs }: LifeOfNode, running: Running, swim: Swim): ClusterKeysDriver {
    const { identity } = this.#options;
    const sha256 = (bytes: Uint8Array): Uint8Array => identity.crypto.hash(bytes);
    const ring = new ClusterRing(startMs, running.keyring, this.#savedRing, {
      self: name,
      intervalMs: this.#options.rekeyMs ?? Infinity,
      rng,
      sha256,
    });
    const onRing = (now: number): void => void (this.#savedRing = ring.saved(now));
    const keys = new ClusterKeysDriver({
      ring,
      swim,
      enrolment: () => running.enrolment,
      onRing,
      rng,
      sha256,
    });
    running.enrolment = new Enrolment({
      ...identity,
      rng,
      wall: () => running.state.clock.read(),
      swim,
      state: running.state,
      saved: this.saved,
      save: (saved) => {
        this.onSave?.(saved);
        this.saved = saved;
      },
      keys: {
        give: (now, isWelcome) => {
          const bytes = keys.give(now, isWelcome);
          this.onGive?.(bytes);
          return bytes;
        },
        take: (now, bytes, from) => void keys.take(now, bytes, from.name),
      },
      onEvent: (_now, event) => this.events.push(event),
      onWake: () => {},
    });
    return keys;
  }
}

/** Whether exactly these hosts are members on each of them, see each other, and use the same fit key. */
export function areTogether(hosts: readonly ClosedHost[]): boolean {
  const names = hosts
    .map(({ name }) => name)
    .sort()
    .join();
  return hosts.every(
    ({ members, node, keys, hasOnlyFitKeys }) =>
      members.join() === names &&
      node.alive().join() === names &&
      hasOnlyFitKeys &&
      keys[0] === hosts[0]!.keys[0],
  );
}
