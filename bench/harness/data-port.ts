/** The data port of a simulated host. It exchanges echoes and path probes with the real daemons alone. */
import { monotonicMs, wallMs } from '../../agent/platform/base/clock.ts';
import { systemRng } from '../../agent/platform/base/entropy.ts';
import { tunnelCrypto } from '../../agent/platform/crypto/tunnel-crypto.ts';
import { numericSocket, sendDatagram } from '../../agent/platform/io/sockets/numeric-socket.ts';
import type { Address } from '../../proto/env.ts';
import { Lag } from '../../proto/lag.ts';
import { isProbe } from '../../proto/pmtu/messages.ts';
import { DEFAULT_TIMING } from '../../proto/pmtu/options.ts';
import { Paths } from '../../proto/pmtu/paths.ts';
import { ProbeBudget } from '../../proto/pmtu/probe-budget.ts';
import { readRouteProbe, writeRouteProbe } from '../../proto/relay/messages.ts';
import { DataPathEcho, ECHO_TYPE, echoPeriodMs, isEcho } from '../../proto/tunnel/echo.ts';
import type { TunnelPsk } from '../../proto/tunnel/psk.ts';

export const DATA_PORT = 4789;
const LINK_BYTES = 1_500;
const SEARCHED_MS = 20_000;
const rng = systemRng();

export class DataPort {
  readonly #socket = numericSocket(4);
  /** These are separate, because an object with so few peers would send a request after each response. */
  readonly #asking = new DataPathEcho({ crypto: tunnelCrypto, lag: new Lag(), rng, wall: wallMs });
  readonly #answering = new DataPathEcho({ crypto: tunnelCrypto, lag: new Lag(), rng, wall: wallMs });
  readonly #paths: Paths;
  readonly #echoEveryMs: number;
  #askedMs: number;
  #aheadMs = 0;

  /** The host probes the daemons as rarely as a host with `peerCount` peers does. */
  constructor(ip: string, daemons: readonly string[], peerCount: number, psks: readonly TunnelPsk[] = []) {
    const now = monotonicMs();
    const peers = new Map(
      daemons.map((daemon) => [daemon, { addr: { ip: daemon, port: DATA_PORT }, keyed: psks.length > 0 }]),
    );
    this.setKeys(psks);
    for (const echo of [this.#asking, this.#answering]) echo.setPeers(now, peers);
    this.#echoEveryMs = echoPeriodMs(peerCount, true) * 0.95;
    this.#askedMs = now - Math.random() * this.#echoEveryMs;

    const budget = new ProbeBudget(1);
    for (let i = 0; i < peerCount; i++) budget.countPath(1);
    const confirmIdleMs = budget.confirmMs(false, DEFAULT_TIMING.confirmIdleMs);
    this.#paths = new Paths({ rng, encrypt: () => undefined, timing: { confirmIdleMs } });
    for (const [name, { addr }] of peers)
      this.#paths.setPeer(now, name, { addr, linkBytes: LINK_BYTES, isEncrypted: false });
    // In a cluster of some age, hosts don't confirm their paths in the same minutes.
    setTimeout(() => (this.#aheadMs = Math.random() * confirmIdleMs), SEARCHED_MS);

    this.#socket.on('message', (bytes, { address, port }) => this.#handle(bytes, { ip: address, port }));
    this.#socket.bind(DATA_PORT, ip);
  }

  setKeys(psks: readonly TunnelPsk[]): void {
    for (const echo of [this.#asking, this.#answering]) echo.setKeys(psks, psks.length === 0);
  }

  /** Sends the next echo request at once, as a host does after its start. */
  askSoon(): void {
    this.#askedMs = -Infinity;
  }

  /** Sends the requests that are due. Call it several times a second. */
  tick(now: number): void {
    if (now - this.#askedMs >= this.#echoEveryMs && this.#asking.nextDeadline() <= now) {
      this.#askedMs = now;
      this.#asking.handleDeadline(now);
    }
    if (this.#paths.nextDeadline() <= now + this.#aheadMs) this.#paths.handleDeadline(now + this.#aheadMs);
    this.#flush();
  }

  close(): void {
    this.#socket.close();
  }

  #handle(bytes: Uint8Array, from: Address): void {
    const now = monotonicMs();
    const echo = bytes[0] === ECHO_TYPE.request ? this.#answering : this.#asking;
    if (isEcho(bytes)) echo.handleDatagram(now, bytes, from, false);
    else if (isProbe(bytes)) this.#paths.handleDatagram(now + this.#aheadMs, bytes, bytes.length, from);
    const route = readRouteProbe(bytes);
    if (route?.kind === 'request')
      sendDatagram(this.#socket, writeRouteProbe({ ...route, kind: 'answer' }), { ...from, port: DATA_PORT });
    this.#flush();
  }

  #flush(): void {
    for (const sender of [this.#asking, this.#answering, this.#paths])
      for (let out = sender.pollTransmit(); out !== undefined; out = sender.pollTransmit())
        sendDatagram(this.#socket, out.bytes, out.to);
  }
}
