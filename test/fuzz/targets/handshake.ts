/**
 * Fuzzes the control messages of the data port: handshakes, cookies, keepalives, probes and echoes.
 *
 * The cheap cipher leaves the plaintext readable. For an authentic step the host accepts every tag and MAC,
 * so the fuzzer is in the position of a peer that has the keys. One variant has the real cryptography.
 */
import { ok } from 'node:assert';
import { tunnelCryptoReady } from '../../../agent/platform/crypto/tunnel-crypto.ts';
import { ready } from '../../../agent/platform/crypto/ed25519.ts';
import type { Address } from '../../../proto/env.ts';
import { Lag } from '../../../proto/lag.ts';
import { PROBE, isProbe, plaintextProbe, readHead, tokenOf } from '../../../proto/pmtu/messages.ts';
import { isRelayMessage, readRouteProbe, writeRouteProbe } from '../../../proto/relay/messages.ts';
import { SeededRng } from '../../../proto/rng.ts';
import { TAG_BYTES } from '../../../proto/tunnel/crypto.ts';
import type { TunnelCrypto } from '../../../proto/tunnel/crypto.ts';
import { DataPathEcho, ECHO_TYPE } from '../../../proto/tunnel/echo.ts';
import { TYPE } from '../../../proto/tunnel/messages.ts';
import { tunnelPsk } from '../../../proto/tunnel/psk.ts';
import { Tunnels } from '../../../proto/tunnel/tunnels.ts';
import { cheapIdentity, realIdentity } from '../../sim/cheap-identity.ts';
import type { Identity } from '../../sim/cheap-identity.ts';
import { WALL_MS } from '../../sim/sim-node.ts';
import type { Target } from '../catalogue.ts';
import { checkAtMost, checkRoundTrip } from '../checks.ts';
import { ScriptFormat, pick } from '../script.ts';
import type { SeedStep, Step } from '../script.ts';

const KINDS = ['datagram', 'authentic datagram', 'exchange', 'wait', 'command'] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

/** The bits of the variant. The real cryptography is slow, so it needs four bits and is rarely chosen. */
const VARIANT = {
  peerBehindRouter: 1,
  overloaded: 2,
  standby: 4,
  newerVersion: 8,
  realCrypto: 0xf0,
} as const;

const HOST: Address = { ip: '10.0.0.1', port: 4789 };
const PEER: Address = { ip: '10.0.0.2', port: 4789 };
const STAND_IN: Address = { ip: '127.200.0.2', port: 4789 };
const SOURCES = [PEER, { ...PEER, port: 50_000 }, { ip: '198.51.100.9', port: 4789 }, { ...PEER, port: 0 }];
/** A host keeps the previous, the current and the next session, and a few in their grace time. */
const SESSIONS_MAX = 8;
const WAIT_UNIT_MS = 250;
const END_MS = 120_000;

/** The tunnels and echoes of one host. */
class DataPort {
  readonly tunnels: Tunnels;
  readonly echo: DataPathEcho;
  readonly sessions = new Set<number>();
  /** The datagrams that wait for the next exchange. */
  readonly outbox: Uint8Array[] = [];
  #acceptsAnyTag = false;

  constructor(identity: Identity, variant: number, seed: number) {
    const crypto = this.#lenient(identity.crypto);
    const rng = new SeededRng(seed);
    const psks = [1, 2].map((byte) => tunnelPsk(crypto, new Uint8Array(32).fill(byte)));

    this.tunnels = new Tunnels({
      crypto,
      rng,
      staticKeys: identity.staticKeys,
      wall: (now) => WALL_MS + now,
      isStandby: (variant & VARIANT.standby) !== 0,
      timing: { rekeyIntervalMs: 30_000, ...(variant & VARIANT.overloaded && { dhPerSecond: 4 }) },
      ...(variant & VARIANT.newerVersion && { versions: { min: 2, max: 3 } }),
    });
    this.tunnels.setPsks(0, psks);

    this.echo = new DataPathEcho({ crypto, rng, wall: () => WALL_MS, lag: new Lag() });
    this.echo.setKeys(psks, false);
  }

  setPeer({ staticKeys }: Identity, addr: Address): void {
    this.tunnels.setPeer(0, 'peer', { staticKey: staticKeys.publicKey, addr });
    this.echo.setPeers(0, new Map([['peer', { addr, keyed: true }]]));
  }

  handle(now: number, bytes: Uint8Array, from: Address, isAuthentic = false): void {
    this.#acceptsAnyTag = isAuthentic;
    if (isProbe(bytes)) this.#handleProbe(bytes);
    else if (isRelayMessage(bytes)) checkRouteProbe(bytes);
    else if (bytes[0] === ECHO_TYPE.request || bytes[0] === ECHO_TYPE.answer)
      this.echo.handleDatagram(now, bytes, from, false);
    else this.tunnels.handleDatagram(now, bytes, from);
    this.#acceptsAnyTag = false;
  }

  /** Moves the output to the outbox, and returns its datagrams. */
  poll(): Uint8Array[] {
    const { tunnels, echo, sessions } = this;
    for (let event = tunnels.pollSession(); event !== undefined; event = tunnels.pollSession()) {
      if (event.type === 'install') sessions.add(event.localIndex);
      else ok(sessions.has(event.localIndex), `a session gets "${event.type}" before "install"`);
      if (event.type === 'remove') sessions.delete(event.localIndex);
    }
    checkAtMost('the sessions with one peer', sessions.size, SESSIONS_MAX);
    while ((tunnels.pollMapping() ?? echo.pollChange()) !== undefined);

    const sent: Uint8Array[] = [];
    for (const sender of [tunnels, echo]) {
      for (let out = sender.pollTransmit(); out !== undefined; out = sender.pollTransmit()) {
        ok(out.to.port > 0, 'nothing can be sent to port 0');
        sent.push(out.bytes);
      }
    }
    this.outbox.push(...sent);
    return sent;
  }

  #handleProbe(bytes: Uint8Array): void {
    const head = readHead(bytes, bytes.length);
    if (head?.isEncrypted === true) this.tunnels.openProbe(bytes);
    else if (head !== undefined) tokenOf(bytes);
  }

  #lenient(crypto: TunnelCrypto): TunnelCrypto {
    return {
      ...crypto,
      equal: (a, b) => this.#acceptsAnyTag || crypto.equal(a, b),
      open: (key, nonce, aad, encrypted) =>
        crypto.open(key, nonce, aad, encrypted) ??
        (this.#acceptsAnyTag ? encrypted.slice(0, -TAG_BYTES) : undefined),
    };
  }
}

function checkRouteProbe(bytes: Uint8Array): void {
  // The token of another host may exceed the safe integers. It then matches no request, even if rounded.
  const probe = readRouteProbe(bytes);
  if (probe !== undefined && Number.isSafeInteger(probe.token))
    checkRoundTrip({ decode: readRouteProbe, encode: writeRouteProbe }, bytes);
}

const COMMANDS: readonly ((host: DataPort, peer: DataPort, now: number) => void)[] = [
  (host, _peer, now) => host.tunnels.renew(now, 'peer'),
  (_host, peer, now) => peer.tunnels.renew(now, 'peer'),
  (host, _peer, now) => host.tunnels.doubt(now, 'peer'),
  (host, _peer, now) => host.tunnels.activate(now),
  (host, _peer, now) => host.sessions.forEach((index) => host.tunnels.noteReceived(now, index)),
  (host, _peer, now) => host.echo.ping(now, 'peer', () => {}),
  (host) => host.tunnels.removePeer('peer'),
];

/** The host under test, and an honest peer whose datagrams arrive only in an exchange. */
class Pair {
  readonly host: DataPort;
  readonly peer: DataPort;
  #now = 0;

  constructor(identities: readonly Identity[], variant: number) {
    this.host = new DataPort(identities[0]!, variant, 1);
    this.peer = new DataPort(identities[1]!, variant & (VARIANT.newerVersion | VARIANT.overloaded), 2);
    this.host.setPeer(identities[1]!, variant & VARIANT.peerBehindRouter ? STAND_IN : PEER);
    this.peer.setPeer(identities[0]!, HOST);
    this.#poll();
  }

  perform({ kind, option, body }: Step<Kind>): void {
    if (kind === 'exchange') this.#exchange();
    else if (kind === 'wait') this.#wait(option * WAIT_UNIT_MS);
    else if (kind === 'command') pick(COMMANDS, option)(this.host, this.peer, this.#now);
    else this.#send(body, pick(SOURCES, option), kind === 'authentic datagram');
    this.#poll();
  }

  checkStatus(): void {
    JSON.stringify([this.host.tunnels.sessions(this.#now), this.host.echo.status(this.#now)]);
  }

  #send(bytes: Uint8Array, from: Address, isAuthentic: boolean): void {
    this.host.handle(this.#now, bytes, from, isAuthentic);
    const [response] = this.host.poll();
    // A cookie reply makes the host repeat its own initiation, which goes to the peer.
    if (response !== undefined && !isAuthentic && bytes[0] !== TYPE.cookie)
      checkAtMost('the size of a response', response.length, bytes.length);
  }

  #exchange(): void {
    const [toPeer, toHost] = [this.host.outbox.splice(0), this.peer.outbox.splice(0)];
    for (const bytes of toPeer) this.peer.handle(this.#now, bytes, HOST);
    for (const bytes of toHost) this.host.handle(this.#now, bytes, PEER);
  }

  #wait(ms: number): void {
    const parts = [this.host, this.peer].flatMap(({ tunnels, echo }) => [tunnels, echo]);
    const nextMs = (): number => Math.min(...parts.map((part) => part.nextDeadline()));

    const endMs = Math.min(this.#now + ms, END_MS);
    while (nextMs() <= endMs) {
      this.#now = Math.max(this.#now, nextMs());
      for (const part of parts) part.handleDeadline(this.#now);
      this.#poll();
    }
    this.#now = endMs;
  }

  #poll(): void {
    this.host.poll();
    this.peer.poll();
  }
}

const exchanges = (count: number): SeedStep<Kind>[] => Array.from({ length: count }, () => ['exchange']);

/** Two first handshakes with their echoes, a keepalive, and the renewal of the session by either side. */
const HONEST_RUN: readonly SeedStep<Kind>[] = [
  ['wait', 4],
  ...exchanges(5),
  ['command', 2],
  ...exchanges(2),
  ['command', 1],
  ...exchanges(3),
  ['wait', 8],
  ['command', 0],
  ...exchanges(4),
];

/** Gives seeds for each datagram of the honest peer. Each first leads to the state in which that arrives. */
function seedsOf(identities: readonly Identity[], variant: number): Uint8Array[] {
  const pair = new Pair(identities, variant);
  const scripts: SeedStep<Kind>[][] = [[...HONEST_RUN]];
  const deliver = (bytes: Uint8Array, doneSteps: number): void => {
    const before = HONEST_RUN.slice(0, doneSteps);
    const damaged = bytes.with(bytes.length >> 1, 0x55);
    const fromOthers = [1, 2, 3].map((source): SeedStep<Kind> => ['datagram', source, bytes]);

    scripts.push([...before, ['authentic datagram', 0, bytes], ['exchange']]);
    if (variant === 0 || variant === VARIANT.overloaded)
      scripts.push([...before, ['datagram', 0, damaged], ['authentic datagram', 0, damaged], ...fromOthers]);
  };

  for (const [index, [kind, option = 0]] of HONEST_RUN.entries()) {
    if (kind === 'exchange') for (const bytes of pair.peer.outbox) deliver(bytes, index);
    pair.perform({ kind, option, body: new Uint8Array(0) });
  }

  const probe = pair.peer.tunnels.encryptProbe('peer', { kind: PROBE, size: 64, token: 1 });
  if (probe !== undefined) deliver(Buffer.concat([probe], 64), HONEST_RUN.length);
  return scripts.map((steps) => FORMAT.write(variant, steps));
}

export async function open(): Promise<Target> {
  await Promise.all([ready, tunnelCryptoReady]);
  const cheap = ['host', 'peer'].map(cheapIdentity);
  const real = ['host', 'peer'].map(realIdentity);
  const identitiesOf = (variant: number): Identity[] => (variant >= VARIANT.realCrypto ? real : cheap);

  return {
    seeds: () => [
      ...[0, ...Object.values(VARIANT)].flatMap((variant) => seedsOf(identitiesOf(variant), variant)),
      FORMAT.write(0, [['datagram', 2, plaintextProbe(64, 1)]]),
      FORMAT.write(0, [['datagram', 2, writeRouteProbe({ kind: 'request', token: 1 })]]),
    ],
    run(input) {
      const { variant, steps } = FORMAT.read(input);
      const pair = new Pair(identitiesOf(variant), variant);
      for (const step of steps) pair.perform(step);
      pair.checkStatus();
    },
  };
}
