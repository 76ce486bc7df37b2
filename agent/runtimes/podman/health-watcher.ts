/**
 * Passes the health, names, projects and descriptions of Podman's containers to their attachments. Podman
 * tells its network plugins nothing about health, so the watcher follows the events of Podman's
 * Docker-compatible API, and inspects a container after each relevant event. `healthcheck_events = false` in
 * containers.conf turns off the events of health checks, so a container whose checks send no events is also
 * inspected at an interval.
 *
 * An open event stream keeps Podman's API service running, so the stream is open only while Podman has
 * attachments. While nothing listens on the socket, a container that is known to have a health check keeps
 * its state. All others count as running, because they would otherwise never get a connection.
 */
import { existsSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { Health } from '../../../proto/state/values/endpoint.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { setting } from '../../platform/base/setting.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { checkSocketPath } from '../../platform/io/sockets/unix-socket.ts';
import type { Attachments } from '../attachments/interface.ts';
import type { Attachment } from '../attachments/schemas.ts';
import { DockerApi, silenceOf } from '../engine-api/api.ts';
import { descriptionOf } from '../engine-api/description.ts';
import { EventStream } from '../engine-api/events.ts';
import { LabelReport } from '../engine-api/label-report.ts';
import type { DockerContainer, DockerEvent } from '../engine-api/schemas.ts';
import { stoppedOn } from '../engine-api/stopped.ts';
import type { LocalStopped } from '../engine-api/stopped.ts';
import type { EndpointSource } from '../../overlay/endpoints/endpoint.ts';
import { roleOf } from '../../overlay/endpoints/service-role.ts';
import { composeProjectOf, podmanLabelFindings } from './labels.ts';

/** The runtime of attachments that Podman has made, through netavark or through CNI. */
export const PODMAN = 'podman';

const RELEVANT_ACTIONS = /^(start|restart|restore|pause|unpause|update|rename|health_status)/;
const START_ACTIONS = /^(start|restart|restore)/;
/** The errors of a socket on which nothing listens. */
const NO_LISTENER = new Set(['ENOENT', 'ECONNREFUSED']);
const POLL_SECONDS = 5;
/**
 * Podman 4 sends the event before it stores the result of the check, so polling continues for this long after
 * an event.
 */
const RECHECK_MS = 6_000;
/** Polling then pauses until the event is this old. By default, Podman checks every 30 s. */
const EVENT_VALID_MS = 45_000;
const RETRY_MS = 2_000;
const UPDATE_FAILED = "cannot update the state of Podman's container";

export interface HealthWatcherOptions {
  /** Podman's API socket; undefined if health checks are ignored. */
  readonly socket: string | undefined;
  readonly attachments: Pick<Attachments, 'list' | 'report'>;
  readonly endpoints: Pick<EndpointSource, 'get' | 'update'>;
  readonly log: Log;
}

export class HealthWatcher implements Feature {
  readonly #api: DockerApi | undefined;
  readonly #attachments: HealthWatcherOptions['attachments'];
  readonly #endpoints: HealthWatcherOptions['endpoints'];
  readonly #log: Log;
  readonly #streamTask = new CoalescedTask(() => this.#openOrCloseStream());
  readonly #inspectTask = new CoalescedTask(() => this.#inspectOutdated());
  /** The containers whose state has to be read again. */
  readonly #outdated = new Set<string>();
  /** The containers that are being inspected. */
  readonly #inspecting = new Set<string>();
  /** The containers that have started again during their inspection, whose result is therefore outdated. */
  readonly #restarted = new Set<string>();
  /** The containers whose last inspection has shown a health check. */
  readonly #checked = new Set<string>();
  /** The time of each container's last health event, unless it is too old. */
  readonly #eventMs = new Map<string, number>();
  readonly #labels: LabelReport | undefined;
  readonly #stopPolling = everySeconds(POLL_SECONDS, () => this.poll(monotonicMs()));
  #stream: EventStream | undefined;
  #isConnected = false;
  #isClosed = false;

  constructor({ socket, attachments, endpoints, log }: HealthWatcherOptions) {
    if (socket !== undefined) checkSocketPath(socket, setting('podman-socket'));
    this.#api = socket === undefined ? undefined : new DockerApi(socket);
    this.#attachments = attachments;
    this.#endpoints = endpoints;
    this.#log = log;
    this.#labels =
      this.#api &&
      new LabelReport({
        api: this.#api,
        examine: (containers) => podmanLabelFindings(containers, this.#watched()),
        log,
      });
    this.#markOutdated(this.#watched());
    this.#streamTask.schedule();
  }

  /**
   * A new container may have a health check, so it gets no connections of its services until it has been
   * inspected.
   */
  initialHealth(): Health {
    return this.#api !== undefined && existsSync(this.#api.socket) ? 'starting' : 'running';
  }

  /** The stopped containers on the overlayd network of this name. Only Podman's API shows them. */
  async stopped(name: string): Promise<LocalStopped[]> {
    if (this.#api === undefined || !existsSync(this.#api.socket)) return [];
    const networks = (await this.#api.networks()).filter(
      ({ Name, Driver, Options }) => Driver === 'overlayd' && (Options['name'] ?? Name) === name,
    );
    return stoppedOn(this.#api, networks, { runtime: PODMAN, keepsNetwork: true });
  }

  /** Call this after an attachment was added or removed. */
  attachmentsChanged(): void {
    const attached = new Set(this.#watched().map(({ container }) => container));
    for (const container of this.#checked) if (!attached.has(container)) this.#checked.delete(container);
    this.#markOutdated(this.#watched().filter(({ health }) => health === 'starting'));
    this.#streamTask.schedule();
  }

  /** Inspects the containers whose health may have changed without an event. */
  poll(nowMs: number): void {
    for (const [container, eventMs] of this.#eventMs)
      if (nowMs - eventMs > EVENT_VALID_MS) this.#eventMs.delete(container);
    const isDue = (container: string): boolean =>
      nowMs - (this.#eventMs.get(container) ?? nowMs) <= RECHECK_MS;
    this.#markOutdated(
      this.#watched().filter(({ health, container }) => health !== 'running' && isDue(container)),
    );
  }

  /** Also examines the labels of containers without an attachment, which need no event stream. */
  async findings(): Promise<Finding[]> {
    if (this.#api === undefined) return [];
    const responds = existsSync(this.#api.socket) && (await silenceOf(this.#api.socket)) === undefined;
    const hasContainers = this.#watched().length > 0;
    if (responds && (this.#isConnected || !hasContainers)) return this.#labels!.findings();
    if (!hasContainers) return [];
    return [
      {
        check: 'podman',
        severity: 'info',
        what: `Podman's API does not respond on ${this.#api.socket}, so the health checks of its containers are ignored, and the daemon cannot report their labels`,
        cure: 'Run "systemctl enable --now podman.socket", or set podman-socket to "none".',
      },
    ];
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#stopPolling();
    await Promise.all([this.#streamTask.close(), this.#inspectTask.close()]);
    await this.#stream?.close();
    this.#api?.close();
  }

  #watched(): Attachment[] {
    return this.#attachments.list().filter(({ runtime }) => runtime === PODMAN);
  }

  #watchedOf(container: string): Attachment[] {
    return this.#watched().filter((attachment) => attachment.container === container);
  }

  async #openOrCloseStream(): Promise<void> {
    if (this.#api === undefined) return;
    if (this.#watched().length === 0) {
      await this.#stream?.close();
      this.#stream = undefined;
      return;
    }
    const listener = {
      connected: async (): Promise<void> => {
        this.#isConnected = true;
        void this.#labels?.findings();
        this.#markOutdated(this.#watched());
      },
      event: (event: DockerEvent): void => this.#handleEvent(event),
      disconnected: (): void => {
        this.#isConnected = false;
        this.#markOutdated(this.#watched().filter(({ health }) => health !== 'running'));
        this.#streamTask.schedule();
      },
    };
    this.#stream ??= new EventStream(this.#api, listener, this.#log, 'Podman');
  }

  #handleEvent(event: DockerEvent): void {
    const { Type, Action, Actor } = event;
    this.#labels?.handleEvent(event);
    if (Type !== 'container') return;
    this.#streamTask.schedule();
    if (Action.startsWith('health_status')) this.#eventMs.set(Actor.ID, monotonicMs());
    if (START_ACTIONS.test(Action)) this.#forgetHealth(Actor.ID);
    if (RELEVANT_ACTIONS.test(Action)) this.#markOutdated(this.#watchedOf(Actor.ID));
  }

  /** A container can keep its attachments over a restart, but not the result of its health check. */
  #forgetHealth(container: string): void {
    if (this.#inspecting.has(container)) this.#restarted.add(container);
    for (const { id } of this.#watchedOf(container).filter(({ health }) => health === 'healthy')) {
      this.#attachments
        .report(id, { health: 'starting' })
        .catch((err: unknown) => this.#log.debug({ err, container }, UPDATE_FAILED));
    }
  }

  #markOutdated(attachments: readonly Attachment[]): void {
    for (const { container } of attachments) this.#outdated.add(container);
    if (this.#outdated.size > 0) this.#inspectTask.schedule();
  }

  /** Podman locks a container while it starts or stops it, so no inspection waits for another container's. */
  #inspectOutdated(): void {
    for (const container of this.#outdated) {
      if (this.#inspecting.has(container)) continue;
      this.#outdated.delete(container);
      this.#inspecting.add(container);
      void this.#update(container);
    }
  }

  async #update(container: string): Promise<void> {
    let delayMs = 0;
    try {
      const { health, inspected } = await this.#inspect(container);
      if (this.#isClosed) return;
      // The project comes first, because a container gets connections as soon as its health is known.
      const project = inspected && composeProjectOf(inspected.Config.Labels);
      for (const attachment of this.#watchedOf(container))
        if (project !== undefined && attachment.project !== project)
          await this.#attachments.report(attachment.id, { project });
      for (const attachment of this.#watchedOf(container))
        if (health !== undefined && attachment.health !== health && !this.#restarted.has(container))
          await this.#attachments.report(attachment.id, { health });
      if (inspected !== undefined) await this.#describe(container, inspected);
    } catch (err) {
      this.#log.debug({ err, container }, UPDATE_FAILED);
      if (this.#watchedOf(container).length > 0) this.#outdated.add(container);
      delayMs = RETRY_MS;
    }
    this.#inspecting.delete(container);
    this.#restarted.delete(container);
    if (this.#outdated.has(container)) this.#inspectTask.schedule(delayMs);
  }

  async #describe(container: string, inspected: DockerContainer): Promise<void> {
    const description = descriptionOf(container, inspected);
    for (const { id } of this.#watchedOf(container))
      if (!isDeepStrictEqual(this.#endpoints.get(id)?.description, description))
        await this.#endpoints.update(id, { description });
    await this.#rename(container, inspected.Name.replace(/^\//, ''));
  }

  /** The attachment of a pod's infra container keeps the name of the pod. */
  async #rename(container: string, name: string): Promise<void> {
    const renamed = this.#watchedOf(container).filter((attachment) => attachment.name !== name);
    if (renamed.length === 0 || (await this.#api?.isInfra(container))) return;
    for (const { id } of renamed) await this.#attachments.report(id, { name });
  }

  /** Rejects if the request is worth repeating, because Podman is busy or restarts. */
  async #inspect(container: string): Promise<{ health?: Health; inspected?: DockerContainer }> {
    if (this.#api === undefined) return { health: 'running' };
    try {
      const inspected = await this.#api.container(container);
      const { State } = inspected;
      if (State.Health?.Status) this.#checked.add(container);
      const state = { health: State.Health?.Status ?? '', isPaused: State.Paused, isEnding: false };
      return { health: roleOf({}, state).health, inspected };
    } catch (error) {
      // The API does not know containers of a Podman with another storage directory.
      const isUnknown = error instanceof OverlaydError && error.details['status'] === 404;
      if (isUnknown) return { health: 'running' };
      const { code = '' } = ((error as Error).cause ?? {}) as NodeJS.ErrnoException;
      if (!NO_LISTENER.has(code)) throw error;
      const hasResult = this.#watchedOf(container).some(({ health }) => health.endsWith('healthy'));
      return hasResult || this.#checked.has(container) ? {} : { health: 'running' };
    }
  }
}
