/**
 * Implements `Dataplane` (dataplane.ts). The supervisor owns the TAPs, sockets, workers and tables.
 *
 * A worker that crashes is replaced without closing any TAP or socket, and the new worker gets the same
 * tables and ports. Local MACs that one worker learns are passed to the others. Counters are summed over all
 * workers (counter-totals.ts).
 */
import type { Address } from '../../../../proto/env.ts';
import type { SourcePort } from '../../../../proto/tunnel/source-port.ts';
import { everySeconds } from '../../../platform/base/beat.ts';
import { Signal } from '../../../platform/base/signal.ts';
import type { Watchable } from '../../../platform/base/signal.ts';
import { addressFamily } from '../../../platform/io/sockaddr.ts';
import { AF_INET, errnoName } from '../../../platform/io/libc.ts';
import { limitTapChildren } from '../../../platform/io/tap/tap-children.ts';
import {
  closeUdp,
  localPort,
  openUdp,
  rebindUdp,
  sendFrom,
  sendingSockets,
  setRouterPort,
} from '../../../platform/io/sockets/udp.ts';
import type { UdpRequest, UdpSockets } from '../../../platform/io/sockets/udp.ts';
import { Announcements } from './announcements.ts';
import { Captures } from '../captures.ts';
import { CommandEncoder } from './commands.ts';
import type { Command } from '../command.ts';
import { constant, loadCore, readCounter } from '../shared/core.ts';
import type { CoreConstants } from '../shared/core-exports.ts';
import { hostLinkInfo, mergeFdbs, readFdb, readBackendConnections, readSession } from './core-reader.ts';
import type {
  Dataplane,
  DataplaneCounters,
  DataplaneEvent,
  DataplaneOptions,
  FdbRow,
  OpenedTap,
  PortBinding,
  PeerCounters,
  ServiceConnections,
  TableChange,
  TapSpec,
} from '../dataplane.ts';
import { Learning } from './learning.ts';
import type { CoreEvent } from './events.ts';
import { FlowCacheControl } from './flow-cache-control.ts';
import { ConnectionFile, POLICY_CONNECTIONS } from '../shared/connection-file.ts';
import { warn } from '../shared/log.ts';
import type { Log } from '../shared/log.ts';
import { PolicyControl } from './policy-control.ts';
import { Ports } from './ports.ts';
import { eventOf } from './punts.ts';
import { ServiceConnectionsReader, Traffic, describeIo } from './readings.ts';
import { TableMirror } from './rows.ts';
import { SessionKeys, bestCipher } from '../shared/session-keys.ts';
import type { CipherName } from '../shared/session-keys.ts';
import { Sessions } from '../sessions.ts';
import type { NewSession, SessionLimit } from '../sessions.ts';
import { CounterTotals } from './counter-totals.ts';
import { chooseUring } from './uring-choice.ts';
import type { UringChoice } from './uring-choice.ts';
import { DryRunCore } from './dry-run.ts';
import { DEFAULT_TUNING } from '../shared/thread-options.ts';
import type { LoopTuning } from '../shared/thread-options.ts';
import { WorkerPorts } from './port-lifecycle.ts';
import { WorkerThread } from './thread-handle.ts';
import type { WorkerSpec, WorkerListener } from './thread-handle.ts';
import { Workers } from './packet-threads.ts';

/** Overrides for benchmarks and tests. */
export interface Internals {
  readonly tuning?: Partial<LoopTuning>;
  readonly startWorker?: typeof WorkerThread.start;
  readonly cipher?: CipherName;
}

/**
 * Opens the TAPs and sockets and starts the workers. On failure it closes everything again and throws
 * OverlaydError.
 */
export async function openDataplane(
  options: DataplaneOptions,
  log: Log,
  internals: Internals = {},
): Promise<Dataplane> {
  const uring = chooseUring(options.io);
  const { constants } = loadCore({ attach: true });
  const ports = new Ports(options, {
    ports: constant(constants, 'PUNT_PORT'),
    networks: constant(constants, 'HOST_NETWORK'),
    bindingIps: constant(constants, 'BINDING_IPS'),
  });
  let sockets: UdpSockets | undefined;
  try {
    for (const tap of options.taps) ports.open(tap, true);
    const request = {
      addr: options.dataPathAddr,
      port: options.dataPort,
      receivers: options.workers,
      transmitters: options.io === 'dgram' ? 0 : constant(constants, 'DATA_PORT_TABLE'),
      gro: options.io !== 'dgram',
    };
    sockets = openUdp(request);
    for (const { tap } of ports.all()) warn(log, tap.notes);
    warn(log, sockets.notes);
    const supervisor = new Supervisor(options, uring, internals, log, constants, ports, sockets, request);
    await supervisor.start();
    return supervisor;
  } catch (error) {
    if (sockets !== undefined) closeUdp(sockets);
    await ports.closeAll(({ tap }) => !tap.existed);
    throw error;
  }
}

class Supervisor implements Dataplane, WorkerListener {
  readonly taps: ReadonlyMap<number, OpenedTap>;
  readonly portInterfaces: Dataplane['portInterfaces'];
  readonly portInterfaceChanges: Dataplane['portInterfaceChanges'];
  readonly limits: Dataplane['limits'];
  readonly hostLink: Dataplane['hostLink'];
  readonly cipherDescription: string;
  readonly captures = new Captures(() => this.#workers.cores());
  readonly flowCache: FlowCacheControl;
  readonly policy: PolicyControl;
  readonly #options: DataplaneOptions;
  readonly #uring: UringChoice;
  readonly #tuning: LoopTuning;
  readonly #log: Log;
  readonly #encoder: CommandEncoder;
  readonly #ports: Ports;
  readonly #announcements: Announcements;
  readonly #traffic = new Traffic(() => this.#workers.cores());
  readonly #workerPorts: WorkerPorts;
  readonly #sockets: UdpSockets;
  #request: UdpRequest;
  readonly #mirror = new TableMirror();
  readonly #learning: Learning;
  readonly #keys: SessionKeys;
  readonly #sessions: Sessions;
  readonly #connections: ConnectionFile;
  readonly #policyConnections: ConnectionFile;
  readonly events = new Signal<DataplaneEvent>();
  readonly #workers: Workers;
  readonly #totals = new CounterTotals();
  readonly #serviceConnections = new ServiceConnectionsReader();
  #stopChecks: () => void = () => undefined;
  #stopped = false;
  #isGsoRefused = false;
  #unwatchChildren: () => void = () => undefined;

  constructor(
    options: DataplaneOptions,
    uring: UringChoice,
    internals: Internals,
    log: Log,
    constants: CoreConstants,
    ports: Ports,
    sockets: UdpSockets,
    request: UdpRequest,
  ) {
    this.#request = request;
    this.#options = options;
    this.#uring = uring;
    this.#tuning = { ...DEFAULT_TUNING, ...internals.tuning };
    this.#log = log;
    this.#encoder = new CommandEncoder(constants);
    this.#keys = new SessionKeys(internals.cipher ?? bestCipher(), constant(constants, 'SESSION_MAX'));
    this.#sessions = new Sessions(constants, this.#keys);
    this.#connections = ConnectionFile.open(options.connectionFile, constants, log);
    this.#policyConnections = ConnectionFile.open(
      options.connectionFile && `${options.connectionFile}.policy`,
      constants,
      log,
      POLICY_CONNECTIONS,
    );
    this.#ports = ports;
    this.#announcements = new Announcements(ports);
    this.#sockets = sockets;
    this.taps = ports.opened;
    this.limits = ports.limits;
    this.hostLink = hostLinkInfo(constants);
    const start = internals.startWorker ?? ((spec, listener) => WorkerThread.start(spec, listener));
    this.#workers = new Workers({
      count: options.workers,
      start: (slot) => start(this.#workerSpec(slot), this),
      rows: (worker) => [...this.#allRows(), ...this.flowCache.adopt(worker.core)],
      onReplaced: () => this.#learning.workerReplaced(),
      onFailure: (error) => this.events.emit({ type: 'failed', error }),
      log,
    });
    this.flowCache = new FlowCacheControl({
      constants,
      workers: this.#workers,
      isSupported: options.workers === 1 && options.io !== 'dgram',
      counters: () => this.counters().counters,
      log,
    });
    this.policy = new PolicyControl(constants, ports, this.#workers);
    this.#learning = new Learning({
      ports,
      encoder: this.#encoder,
      workers: () => this.#workers.live(),
      rows: () => this.settledFdb(),
      emit: (event) => this.events.emit(event),
    });
    this.#workerPorts = new WorkerPorts({
      ports,
      workers: this.#workers,
      encoder: this.#encoder,
      learning: this.#learning,
      policy: this.policy,
      drainEvents: (worker) => this.onEvents(worker),
      emit: (event) => this.events.emit(event),
      log,
    });
    this.portInterfaces = this.#workerPorts.interfaces.byPort;
    this.portInterfaceChanges = this.#workerPorts.interfaces.changes;
    this.cipherDescription = this.#keys.description;
  }

  async start(): Promise<void> {
    try {
      await this.#workers.start();
    } catch (error) {
      this.#connections.close();
      this.#policyConnections.close();
      throw error;
    }
    this.#stopChecks = everySeconds(1, () => this.#check());
    if (this.#options.io !== 'dgram') this.#unwatchChildren = limitTapChildren(this.#ports.childLimits);
  }

  get ioDescription(): string {
    return describeIo(this.#options.io, {
      taps: [...this.taps.values()],
      sockets: this.#sockets,
      hasUring: this.hasUring,
      uringProblem: this.#uring.problem,
      isGsoRefused: this.#isGsoRefused,
    });
  }

  get hasUring(): boolean {
    return this.#uring.isUsed && this.#workers.live().every((worker) => worker.hasRing);
  }

  setAddress(addr: string): void {
    if (this.#stopped || addr === this.#request.addr) return;
    const request = { ...this.#request, addr };
    rebindUdp(this.#sockets, request);
    this.#request = request;
    this.#workers.rebound();
  }

  sourcePorts(): readonly number[] {
    return this.#stopped ? [] : sendingSockets(this.#sockets).flatMap((fd) => localPort(fd) ?? []);
  }

  sendFromSourcePort(turn: number, bytes: Uint8Array, to: Address): boolean {
    const sockets = sendingSockets(this.#sockets);
    const fd = sockets[turn % (sockets.length + 1)];
    if (fd !== undefined && !this.#stopped) sendFrom(fd, bytes, to);
    return fd !== undefined;
  }

  sendFromDataPort(bytes: Uint8Array, to: Address): void {
    if (!this.#stopped) sendFrom(this.#sockets.receive[0]!, bytes, to);
  }

  sendAcrossRouter(bytes: Uint8Array, to: Address): void {
    if (!this.#stopped) sendFrom(this.#sockets.router, bytes, to);
  }

  setRouterPort(choice: SourcePort): number {
    if (this.#stopped) return 0;
    const port = setRouterPort(this.#sockets, this.#request, choice);
    this.#workers.rebound();
    return port;
  }

  openPort(spec: TapSpec): OpenedTap {
    return this.#workerPorts.open(spec);
  }

  releaseQueues(): Promise<void> {
    return this.#workerPorts.releaseQueues();
  }

  writeToTap(port: number, bytes: Uint8Array): void {
    this.#ports.write(port, bytes);
  }

  updateBinding(port: number, binding: PortBinding | undefined): void {
    this.#workerPorts.bind(port, binding);
  }

  announceFrom(port: number, ip: string, mac: number): void {
    // One worker is enough to send the frame. Its ring already contains the port's binding.
    this.#workers.live()[0]?.commands.push([this.#encoder.announce(port, ip, mac)]);
  }

  solicit(network: number, ip: string, mac: number): void {
    this.#workers.live()[0]?.commands.push([this.#encoder.solicit(network, ip, mac)]);
  }

  forgetIp(network: number, ip: string, mac: number): void {
    this.#learning.forgetIp(network, ip, mac);
  }

  forgetMac(network: number, mac: number): void {
    this.#learning.forget(network, mac);
  }

  closePort(port: number, removeTap: boolean): Promise<void> {
    this.flowCache.setInterface(port, undefined);
    return this.#workerPorts.close(port, removeTap);
  }

  apply(changes: readonly TableChange[]): void {
    const commands: Command[] = [];
    for (const change of changes) {
      commands.push(this.#encoder.change(change));
      this.#mirror.apply(change);
      this.#learning.follow(change);
      this.flowCache.follow(change);
      if (change.op === 'peer-del') this.#totals.forgetPeer(change.peer);
    }
    this.#workers.broadcast(commands);
  }

  announce(network: number, ip: string, mac: number): void {
    if (!this.#stopped) this.#announcements.add(network, ip, mac);
  }

  get traffic(): Watchable {
    return this.#traffic.active;
  }

  addSession(session: NewSession): boolean {
    const commands = this.#sessions.add(session);
    this.#workers.broadcast(commands);
    return commands.length > 0;
  }

  limitSession(localIndex: number, vnis: SessionLimit): void {
    this.#workers.broadcast(this.#sessions.limit(localIndex, vnis));
  }

  useSession(localIndex: number): void {
    this.#command(this.#sessions.use(localIndex));
  }

  removeSession(localIndex: number): void {
    this.#command(this.#sessions.remove(localIndex));
  }

  sessionCounters(localIndex: number): { encrypted: number; highest: number } {
    const slot = this.#sessions.slot(localIndex);
    const [worker] = this.#workers.live(); // Encryption requires a single worker.
    if (slot === undefined || worker === undefined) return { encrypted: 0, highest: 0 };
    return readSession(worker.core, slot);
  }

  encryptedDatagrams(): number {
    const [core] = this.#workers.cores();
    return core === undefined ? 0 : readCounter(core, 'COUNTER_SEALED') + readCounter(core, 'COUNTER_OPENED');
  }

  #command(command: Command | undefined): void {
    if (command !== undefined) this.#workers.broadcast([command]);
  }

  setTapMtu(port: number, mtu: number): void {
    this.#workerPorts.setMtu(port, mtu);
  }

  restartAgeMs(): number {
    return this.#workers.restartAgeMs;
  }

  counters(): DataplaneCounters {
    const { counters, drops } = this.#totals.counters(this.#workers.cores());
    return { counters: { ...counters, 'worker-restarts': this.#workers.restarts }, drops };
  }

  fdb(): FdbRow[] {
    return mergeFdbs(this.#workers.cores().map(readFdb));
  }

  settledFdb(): FdbRow[] | undefined {
    return this.#workers.settledFdb();
  }

  serviceConnections(): ReadonlyMap<number, ServiceConnections> {
    return this.#serviceConnections.read(this.#workers.cores());
  }

  dryRun(sessionPeers: readonly number[]): DryRunCore {
    return new DryRunCore(this.#allRows(), sessionPeers);
  }

  readonly backendConnections = (): ReadonlyMap<string, number> =>
    readBackendConnections(this.#workers.cores());

  peerCounters(peer: number): PeerCounters {
    return this.#totals.peer(peer, this.#workers.cores());
  }

  takeStallSeconds(): number {
    return Math.max(0, ...this.#workers.live().map((worker) => worker.control.takeLongestGapUs())) / 1e6;
  }

  heartbeatAgeMs(): number {
    return this.#workers.heartbeatAgeMs();
  }

  async stop(removeTaps: boolean): Promise<void> {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#stopChecks();
    this.#traffic.end();
    this.captures.stop();
    this.#learning.stop();
    this.#unwatchChildren();
    this.#workerPorts.interfaces.close();
    this.#announcements.close();
    // Stop the workers first, because one that is still starting may use the descriptors that are closed
    // below.
    await this.#workers.stop();
    await this.#workerPorts.settled();
    closeUdp(this.#sockets);
    await this.#ports.closeAll(() => removeTaps);
    this.#sessions.drop();
    this.#connections.close();
    this.#policyConnections.close();
  }

  // ── WorkerListener ──

  onEvents(worker: WorkerThread): void {
    for (const event of worker.events.drain()) this.#take(event, worker);
    for (const punt of worker.punts.drain()) this.events.emit(eventOf(punt));
    this.policy.drain(worker.core);
    if (worker.events.takeLost()) {
      this.#log.warn({}, 'data plane events were lost; comparing tables');
      this.#learning.compare();
    }
  }

  onTapGone(_worker: WorkerThread, index: number): void {
    this.#workerPorts.handleDeletedTap(index);
  }

  onGsoRefused(_worker: WorkerThread, errno: number): void {
    if (this.#isGsoRefused) return;
    this.#isGsoRefused = true;
    const hint =
      'This is expected with IPsec on the underlay. Otherwise run "ethtool -K DEVICE tx on", or upgrade to Linux 6.10 or newer.';
    this.#log.warn(
      { error: errnoName(errno), hint },
      'the kernel does not segment datagrams to a peer (UDP_SEGMENT); they are sent singly, which is slower',
    );
  }

  onDeath(worker: WorkerThread, error: Error): void {
    const index = this.#workers.replace(worker);
    this.#ports.boards[index]?.releaseAll();
    this.#retire(worker);
    // The replay windows died with the worker, so its session keys must never be used for decryption again.
    const localIndexes = this.#sessions.drop();
    if (localIndexes.length > 0) this.events.emit({ type: 'sessions-lost', localIndexes });
    this.#log.error({ err: error, worker: index }, 'data plane worker died; restarting it');
  }

  // ── Workers ──

  /** Runs once per second: picks up events that were not signalled, and terminates workers that hang. */
  #check(): void {
    for (const worker of this.#workers.live()) {
      this.#connections.reserve(worker.core);
      this.#policyConnections.reserve(worker.core);
      this.onEvents(worker);
    }
    this.#workers.endHung();
  }

  #workerSpec(slot: number): WorkerSpec {
    const { io, dataPathAddr } = this.#options;
    const board = this.#ports.boards[slot];
    if (board === undefined) throw new RangeError(`no worker has slot ${slot}`);
    return {
      io: io === 'dgram' ? io : 'batch',
      withUring: this.#uring.isUsed,
      board: board.buffer,
      receiveFd: this.#sockets.receive[slot] ?? -1,
      routerFd: this.#sockets.router,
      transmitFds: this.#sockets.transmit[slot] ?? [],
      addressFamily: addressFamily(dataPathAddr) === AF_INET ? 'udp4' : 'udp6',
      tuning: this.#tuning,
      cipher: this.#keys.name,
      sessionKeys: this.#keys.shared,
      connectionFd: this.#connections.fd,
      policyConnectionFd: this.#policyConnections.fd,
    };
  }

  /** The commands that bring a new core up to date: policies, ports, table rows and learnt local MACs. */
  #allRows(): Command[] {
    return [
      ...this.policy.rows(),
      ...this.#workerPorts.rows(),
      ...[...this.#mirror.rows()].map((row) => this.#encoder.change(row)),
      ...this.#workers
        .live()
        .flatMap(({ core }) =>
          readFdb(core).filter(
            (row) => row.local && row.learned && this.#ports.isIn(row.destination, row.network),
          ),
        )
        .map(({ network, mac, destination }) => this.#encoder.localMac(network, mac, destination)),
    ];
  }

  /** Saves a dead worker's counters and remaining events. */
  #retire(worker: WorkerThread): void {
    for (const event of worker.events.drain()) this.#take(event, worker);
    this.policy.drain(worker.core);
    const peers = [...this.#mirror.rows()].flatMap((row) => (row.op === 'peer-put' ? [row.peer] : []));
    this.#totals.retire(worker.core, peers);
    void worker.stop();
  }

  // ── Events ──

  #take(event: CoreEvent, from: WorkerThread): void {
    if (event.type === 'session-received') {
      const localIndex = this.#sessions.localIndex(event.slot);
      if (localIndex !== undefined) this.events.emit({ type: 'session-received', localIndex });
      return;
    }
    if (event.type === 'punted') return; // `onEvents` drains the punt ring anyway.
    if (event.type === 'traffic') return this.#traffic.begin();
    // Ignore late events from a port that is being closed.
    if (event.type !== 'command-failed' && !this.#ports.isIn(event.port, event.network)) return;
    if (event.type === 'mac-learned' || event.type === 'mac-expired' || event.type === 'ip-learned')
      this.#learning.take(event, from);
    else this.events.emit(event);
  }
}
