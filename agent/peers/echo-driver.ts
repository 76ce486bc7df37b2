import type { SealingDeps } from '../../proto/swim/sealing.ts';
import type { SwimNode } from '../../proto/swim/interface.ts';
import { CAPABILITY, decodeMeta } from '../../proto/swim/meta.ts';
import { DataPathEcho, isEcho } from '../../proto/tunnel/echo.ts';
import type { EchoChange, EchoPeer, EchoStatus } from '../../proto/tunnel/echo.ts';
import { afterChange } from '../base/beat.ts';
import { monotonicMs, wallMs } from '../base/clock.ts';
import { formatHostPort } from '../config/address.ts';
import type { RunConfig } from '../config/run-config.ts';
import { tunnelCrypto } from '../crypto/tunnel-crypto.ts';
import type { Dataplane, DataplaneEvent } from '../dataplane/dataplane.ts';
import { systemRng } from '../base/entropy.ts';
import { UnderlaySocket } from '../io/underlay-socket.ts';
import type { Log } from '../base/log.ts';
import { DeadlineTimer } from '../base/deadline-timer.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import { psksOf } from './open-tunnels.ts';
import type { RelayKeeper } from './relay-keeper.ts';

/**
 * Detects hosts whose data port is blocked although gossip works, and logs them by name. Runs proto/tunnel/echo.ts with
 * a socket, a clock and the data path, which passes on what arrives at the data port.
 */
export interface DataPathWatchOptions {
  readonly config: RunConfig;
  readonly swim: SwimNode;
  readonly reconciler: Reconciler;
  readonly dataplane: Dataplane;
  readonly sealing: Pick<SealingDeps, 'keyring' | 'mode'>;
  readonly relays: RelayKeeper;
  readonly log: Log;
}

/**
 * After a change of address: hosts of earlier releases need that long to learn it, and don't answer unknown addresses.
 */
const SETTLE_MS = 15_000;

export class DataPathWatch {
  readonly #options: DataPathWatchOptions;
  #echo = newEcho();
  readonly #socket: UnderlaySocket;
  readonly #stopLooking: () => void;
  readonly #timer = new DeadlineTimer(() => {
    this.#echo.handleDeadline(monotonicMs());
    this.#settle();
  });
  #keyVersion: number | undefined;
  #quietUntilMs = 0;
  #changes = 0;
  #closed = false;

  constructor(options: DataPathWatchOptions) {
    this.#options = options;
    this.#socket = new UnderlaySocket(options.config.dataPathAddr, {
      onMessage: (bytes, from) => {
        this.#echo.handleDatagram(monotonicMs(), bytes, from, true);
        this.#settle();
      },
    });
    options.dataplane.onEvent((event) => this.#handle(event));
    options.relays.onSilence((peer) => {
      this.#echo.doubt(monotonicMs(), peer);
      this.#settle();
    });
    this.#stopLooking = afterChange(
      () => this.#version(),
      () => this.#refresh(),
      { isPending: () => this.#quietUntilMs > 0 },
    );
    this.#refresh();
  }

  status(): EchoStatus[] {
    return this.#echo.status(monotonicMs());
  }

  /** How often the state of a peer has changed. */
  get changes(): number {
    return this.#changes;
  }

  /** Asks a peer's data port at once. `onAnswer`: see DataPathEcho. */
  ping(peer: string, onAnswer: (rttMs: number, aside: boolean) => void): boolean {
    const isAsked = this.#echo.ping(monotonicMs(), peer, onAnswer);
    this.#settle();
    return isAsked;
  }

  /** Source port of its messages; undefined if not known yet. */
  get sourcePort(): number | undefined {
    return this.#socket.port;
  }

  /** Results from the old address are no longer valid. */
  setAddress(addr: string): void {
    this.#socket.setAddress(addr);
    this.#echo = newEcho();
    this.#keyVersion = undefined;
    this.#quietUntilMs = monotonicMs() + SETTLE_MS;
    this.#refresh();
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#stopLooking();
    this.#timer.stop();
    this.#socket.close();
  }

  /** Of the peers and keys. */
  #version(): number {
    const { sealing, swim, reconciler } = this.#options;
    return sealing.keyring.version + swim.version + reconciler.version;
  }

  #refresh(): void {
    // The version of the keyring also rises when the mode changes.
    const { keyring, mode } = this.#options.sealing;
    const keyVersion = keyring.version;
    if (this.#keyVersion !== keyVersion) {
      this.#keyVersion = keyVersion;
      this.#echo.setKeys(psksOf(keyring), mode !== 'required');
    }
    const now = monotonicMs();
    if (now >= this.#quietUntilMs) {
      this.#quietUntilMs = 0;
      this.#echo.setPeers(now, this.#peers());
    }
    this.#settle();
  }

  /** Live hosts that announce echo support, with their data ports. */
  #peers(): ReadonlyMap<string, EchoPeer> {
    const { config, swim, reconciler } = this.#options;
    const peers = new Map<string, EchoPeer>();
    for (const { name, state, meta: bytes } of swim.members()) {
      if (name === config.nodeName || state !== 'alive') continue;
      const meta = decodeMeta(bytes);
      const addr = reconciler.view.vtep(name);
      if (addr === undefined || ((meta?.capabilities ?? 0) & CAPABILITY.echo) === 0) continue;
      peers.set(name, { addr: { ip: addr.ip, port: addr.port }, keyed: (meta?.keys?.length ?? 0) > 0 });
    }
    return peers;
  }

  #handle(event: DataplaneEvent): void {
    if (this.#closed || event.type !== 'handshake' || !isEcho(event.bytes)) return;
    this.#echo.handleDatagram(monotonicMs(), event.bytes, event, false);
    this.#settle();
  }

  #settle(): void {
    if (this.#closed) return;
    for (let out = this.#echo.pollTransmit(); out !== undefined; out = this.#echo.pollTransmit())
      this.#socket.send(out.bytes, out.to);
    for (let change = this.#echo.pollChange(); change !== undefined; change = this.#echo.pollChange()) {
      this.#changes++;
      this.#tell(change);
    }
    this.#timer.arm(this.#echo.nextDeadline());
  }

  #tell({ peer, addr, state, before }: EchoChange): void {
    const { log, config, relays } = this.#options;
    const relay = relays.relayOf(peer);
    const fields = { peer, addr: formatHostPort(addr.ip, addr.port) };
    if (state === 'open' && before === 'unknown') log.debug(fields, 'the data port of this peer answers');
    else if (state === 'open') log.info(fields, `datagrams pass between ${peer} and this host again`);
    else if (state === 'silent')
      log.warn(
        fields,
        `UDP port ${addr.port} of ${peer} does not answer, though gossip works: ${relay === undefined ? 'no traffic goes there' : `traffic goes through ${relay}`}; open it in firewalls and security groups`,
      );
    else if (state === 'shut-here')
      log.warn(
        fields,
        `${peer} answers, but not to UDP port ${config.dataPort} of this host: ${relay === undefined ? 'no traffic comes in' : 'traffic comes through a relay'}; open it in this host's firewall or security group`,
      );
  }
}

const newEcho = (): DataPathEcho =>
  new DataPathEcho({ crypto: tunnelCrypto, rng: systemRng(), wall: wallMs });
