/**
 * Simulated hosts that restart with a handover. Membership, the takeover and the handshakes are the daemon's
 * own code. The data path is a model that has only the sessions and the data port.
 */
import type { Punt } from '../../agent/datapath/dataplane/dataplane.ts';
import { eventOfPunt } from '../../agent/datapath/dataplane/supervisor/punts.ts';
import { Signal } from '../../agent/platform/base/signal.ts';
import { LEASE_SECONDS } from '../../agent/run/handover/frozen-run.ts';
import type { PuntMessage } from '../../agent/run/handover/messages.ts';
import type { Takeover } from '../../agent/run/handover/takeover.ts';
import type { endStartPhase } from '../../agent/run/start-phase.ts';
import { toHex } from '../../proto/bytes.ts';
import type { Address } from '../../proto/env.ts';
import type { Host } from './host.ts';
import { dataplaneOf } from './machine.ts';
import type { Machine } from './machine.ts';
import { current } from './process.ts';
import type { Process } from './process.ts';
import { loadProgram } from './program.ts';
import { MODULES } from './substitutes.ts';

const DELAY_MS = 5;

const hostOf = new WeakMap<Machine, HandoverHost>();

function send(bytes: Uint8Array, to: Address): void {
  hostOf.get(current.machine)!.send(bytes.slice(), to);
}

const { 'cluster/peers/links': _links, ...others } = MODULES;
const program = (await loadProgram(undefined, [], {
  modules: {
    ...others,
    'platform/io/sockets/underlay-socket': {
      UnderlaySocket: function () {
        return { received: new Signal(), send, close() {} };
      },
    },
  },
  exports: `export { Takeover } from '../../agent/run/handover/takeover.ts';
    export { endStartPhase } from '../../agent/run/start-phase.ts';`,
})) as Host['program'] & { Takeover: typeof Takeover; endStartPhase: typeof endStartPhase };

interface Session {
  readonly localIndex: number;
  readonly remoteIndex: number;
  readonly peer: number;
}

/** The data path of one run. */
class DataPath {
  readonly process: Process = current;
  readonly events = new Signal<object>();
  readonly traffic = new Signal();
  readonly sourcePorts = (): number[] => [];
  readonly sendFromDataPort = send;
  isStandby: boolean;
  /** Its daemon has closed, and passes the punts to the next run, if that has connected. */
  isFrozen = false;
  readonly #sessions = new Map<number, Session>();
  readonly #inUse = new Map<number, Session>();
  readonly #received = new Set<number>();
  readonly #onActivation: (path: DataPath) => void;

  constructor(isStandby: boolean, onActivation: (path: DataPath) => void) {
    this.isStandby = isStandby;
    this.#onActivation = onActivation;
  }

  readonly addSession = (session: Session): boolean => !!this.#sessions.set(session.localIndex, session);
  readonly peerCounters = () => ({ txFrames: 0, txBytes: 0 });
  readonly encryptedDatagrams = (): number => 0;
  readonly handlePunt = (punt: Punt): void => this.events.emit(eventOfPunt(punt));

  readonly useSession = (localIndex: number): void => {
    const session = this.#sessions.get(localIndex)!;
    this.#inUse.set(session.peer, session);
  };

  readonly removeSession = (localIndex: number): void => {
    const session = this.#sessions.get(localIndex);
    if (session !== undefined && this.#inUse.get(session.peer) === session) this.#inUse.delete(session.peer);
    this.#sessions.delete(localIndex);
  };

  readonly activate = (): void => {
    if (!this.isStandby) return;
    this.isStandby = false;
    this.#onActivation(this);
    this.events.emit({ type: 'activated' });
  };

  /** Sends a frame to the other data path, and returns whether that can decrypt it. */
  readonly reaches = (other: DataPath): boolean => [...this.#inUse.values()].some(other.#receive);

  readonly #receive = (sent: Session): boolean => {
    const localIndex = sent.remoteIndex;
    if (this.#sessions.get(localIndex)?.remoteIndex !== sent.localIndex) return false;

    if (!this.isFrozen && !this.#received.has(localIndex))
      this.process.post(() => this.events.emit({ type: 'session-received', localIndex }));
    this.#received.add(localIndex);
    return true;
  };
}

export class HandoverHost {
  readonly host: Host;
  /** The data path that reads the data port. */
  #forwarding: DataPath | undefined;
  /** The run in standby, and the messages that it gets from the frozen one. */
  #successor: { readonly process: Process; readonly punts: Signal<PuntMessage> } | undefined;
  readonly #cluster: readonly HandoverHost[];
  isRestarting = false;

  /** `cluster` will contain this host. Its daemon must not have started. */
  constructor(host: Host, cluster: readonly HandoverHost[]) {
    this.host = host;
    this.#cluster = cluster;
    hostOf.set(host.machine, this);
    host.program = program;
    host.openDataplane = () => {
      const path = new DataPath(this.isRestarting, (active) => (this.#forwarding = active));
      if (!path.isStandby) this.#forwarding = path;
      this.#finishStart(path);
      return Object.setPrototypeOf(path, dataplaneOf(host.machine)) as never;
    };
  }

  reaches(other: HandoverHost): boolean {
    return other.#forwarding !== undefined && this.#forwarding?.reaches(other.#forwarding) === true;
  }

  /** Like `systemctl restart`. The next daemon needs `startMs` until it joins the gossip. */
  restart(startMs: number): void {
    const { daemon, process } = this.host;
    const { scheduler } = process!;
    const frozen = this.#forwarding!;
    this.isRestarting = true;

    const handOver = async (): Promise<void> => {
      await daemon!.features.close({ removeTaps: false, handOver() {} });
      frozen.isFrozen = true;
      this.host.kill();
      scheduler.timers.at(scheduler.now + startMs, () => this.host.start());
      scheduler.timers.at(scheduler.now + (LEASE_SECONDS - 1) * 1_000, () => {
        if (this.#forwarding === frozen) throw new Error(`the lease of ${this.host.nodeName} has ended`);
      });
    };
    process!.post(() => void handOver());
  }

  crash(): void {
    this.host.kill();
    this.#forwarding = undefined;
  }

  send(bytes: Uint8Array, to: Address): void {
    const { scheduler } = current;
    const receiver = this.#cluster.find(({ host }) => host.ip === to.ip);
    const punt = { ip: this.host.ip, port: 4789, bytes, length: bytes.length, relay: undefined };
    if (receiver !== undefined) scheduler.timers.at(scheduler.now + DELAY_MS, () => receiver.#receive(punt));
  }

  #receive({ bytes, ...punt }: Punt & { relay: undefined }): void {
    const [path, successor] = [this.#forwarding, this.#successor];
    if (path?.isFrozen === false) path.process.post(() => path.handlePunt({ ...punt, bytes }));
    else successor?.process.post(() => successor.punts.emit({ ...punt, type: 'punt', hex: toHex(bytes) }));
  }

  /** The last steps of agent/run/daemon.ts. They run as soon as all layers are open. */
  #finishStart(path: DataPath): void {
    const process = current;
    const punts = new Signal<PuntMessage>();
    const predecessor = {
      punts,
      protections: new Map(),
      relayed: [],
      mappings: new Map(),
      ended: new Promise(() => {}),
      stop: async () => void (this.#successor = undefined),
    };

    const finish = async (): Promise<void> => {
      const daemon = this.host.daemon;
      if (daemon === undefined) return poll();
      daemon.features.add(program.endStartPhase(daemon));
      if (!path.isStandby) return;

      this.#successor = { process, punts };
      await daemon.features.add(new program.Takeover(predecessor as never, daemon)).finish();
      this.isRestarting = false;
    };
    const poll = (): void => {
      const { timers, now } = process.scheduler;
      timers.at(now + 1, () => process.post(() => void finish()));
    };
    poll();
  }
}
