/**
 * What the process in a Kubernetes pod does before and between the runs of its daemon. `serve` imports this
 * file only with `--kubernetes`.
 *
 * In a rollout with `maxSurge`, the process loads its code and lists the API objects while the old pod's
 * daemon still runs. If its start then fails, it exits, and the old daemon resumes. Without an old daemon it
 * stays and tries again, because `kubectl exec` cannot run the doctor in a container that has ended.
 */
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { isPortTaken } from '../cluster/gossip/port-checks.ts';
import { monotonicMs } from '../platform/base/clock.ts';
import type { Log } from '../platform/base/log.ts';
import { DEFAULT_GOSSIP_PORT } from '../platform/config/defaults.ts';
import type { Environment } from '../platform/config/environment.ts';
import type { OptionValues } from '../platform/config/options.ts';
import type { RunConfig } from '../platform/config/run-config.ts';
import type { DescriptorStore } from '../platform/io/tap/descriptor-store.ts';
import { Metrics } from '../platform/metrics/registry.ts';
import { startMetrics } from '../platform/metrics/server.ts';
import { writeStartFailure } from '../platform/store/pod-files.ts';
import { readAccount } from '../runtimes/kubernetes/account.ts';
import type { Account } from '../runtimes/kubernetes/account.ts';
import { watchApiObjects } from '../runtimes/kubernetes/api-objects.ts';
import type { ApiObjects } from '../runtimes/kubernetes/api-objects.ts';
import { FailedStart } from '../runtimes/kubernetes/failed-start.ts';
import { readOrigin } from './clones/origin-file.ts';
import { startDaemon } from './daemon.ts';
import { PodTurn } from './handover/pod-turn.ts';
import { openKubernetes } from './layers/kubernetes.ts';
import type { Daemon } from './report-schema.ts';

/** The pause after a failed start is half the time since the first failure, within these bounds. */
const PAUSE_MS = { min: 2_000, max: 30_000 };
/**
 * Each start leaves a little memory behind. The kubelet replaces a container of this age without a backoff.
 */
const RETRY_FOR_MS = 900_000;
/** The kubelet's liveness probe succeeds between the attempts, and its readiness probe fails. */
const WAITING = { heartbeatAgeMs: () => 0, notReady: () => 'start-failed' };

export type PodOptions = Pick<OptionValues, 'nodeName' | 'socket' | 'kubernetesAccount' | 'metricsAddr'>;

export class Pod {
  readonly turn: PodTurn;
  readonly #options: PodOptions;
  readonly #account: Account;
  readonly #log: Log;
  /** The objects for the next run. */
  #objects: ApiObjects | undefined;
  #failure: FailedStart | undefined;
  #metrics: Metrics | undefined;

  /** Throws OverlaydError outside a pod. */
  constructor(options: PodOptions, environment: Environment, log: Log) {
    this.#options = options;
    this.#account = readAccount(options.kubernetesAccount, environment);
    this.#log = log;
    this.turn = new PodTurn(options.socket);
  }

  /** See PodTurn.take. */
  takeTurn(stop: Promise<void>): Promise<boolean> {
    return this.turn.take(stop, this.#log, () => this.#watch().api.isSynced);
  }

  /** Like `startDaemon`. */
  async start(given: RunConfig, descriptors: DescriptorStore, log: Log): Promise<Daemon> {
    const config = { ...given, gossipPort: await firstGossipPort(given) };
    const daemon = await startDaemon(config, descriptors, log, (below, runtime) => {
      const objects = this.#watch();
      this.#objects = undefined;
      return openKubernetes(below, runtime, objects);
    });

    await this.#endFailure();
    writeStartFailure(config.socket, undefined, log);
    this.turn.started(() => daemon.isReady(), log);
    return daemon;
  }

  /** Reports a failed start, and waits for the next attempt. Throws the error if the process must end. */
  async pauseAfter(error: unknown, stop: Promise<void>): Promise<'retry' | 'stop'> {
    const { nodeName = hostname(), socket, metricsAddr } = this.#options;
    const log = this.#log;

    const failingMs = this.#failure === undefined ? 0 : monotonicMs() - this.#failure.sinceMs;
    if (failingMs > RETRY_FOR_MS) throw error;
    // The daemon of an old pod resumes when this process ends.
    const isAlone = await this.turn.takeIfAlone();
    if (!isAlone) throw error;

    this.#failure ??= new FailedStart({ account: this.#account, nodeName, socket, log });
    this.#failure.report(error);
    this.turn.started(() => true, log, 0);

    this.#metrics ??= new Metrics();
    const options = { metrics: this.#metrics, health: () => WAITING, log };
    // The address may be the cause of the failure.
    const probes = metricsAddr && (await startMetrics(metricsAddr, options).catch(() => undefined));

    const pauseMs = Math.min(PAUSE_MS.max, Math.max(PAUSE_MS.min, failingMs / 2));
    const stopped = stop.then(() => 'stop' as const);
    const asked = this.turn.asked.then(() => 'handover' as const);
    const paused = sleep(pauseMs, 'retry' as const, { ref: false });
    // If several have happened already, the first of this list counts.
    const end = await Promise.race([stopped, asked, paused]);
    await probes?.close();

    if (end === 'handover') {
      await this.#endFailure();
      this.turn.release();
    }
    return end === 'stop' ? 'stop' : 'retry';
  }

  async close(): Promise<void> {
    this.turn.close();
    await Promise.all([this.#objects?.api.close(), this.#endFailure()]);
  }

  #watch(): ApiObjects {
    this.#objects ??= watchApiObjects(this.#account, this.#log);
    return this.#objects;
  }

  async #endFailure(): Promise<void> {
    await this.#failure?.close();
    this.#failure = undefined;
  }
}

/**
 * A Node whose earlier run used port 7946 stays there, because the firewalls of its cluster may allow no
 * other port. It takes the Nodes' port only if another program has taken 7946.
 */
async function firstGossipPort(config: RunConfig): Promise<number> {
  const { isGossipPortChosen, stateDir, advertiseAddr, gossipPort } = config;
  const hadOldPort = isGossipPortChosen === true && readOrigin(stateDir)?.addr.port === DEFAULT_GOSSIP_PORT;
  if (!hadOldPort) return gossipPort;

  const isTaken = await isPortTaken(advertiseAddr, DEFAULT_GOSSIP_PORT);
  return isTaken ? gossipPort : DEFAULT_GOSSIP_PORT;
}
