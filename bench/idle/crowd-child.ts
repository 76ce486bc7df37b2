/**
 * Many hosts in one process, on real sockets and with the real protocols, as company for daemons: members
 * with records, whose data ports answer. Arguments: `--ips 10.77.1.1,… --daemons IP,… --endpoints N` (of each
 * host).
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { pino } from 'pino';
import { monotonicMs, wallMs } from '../../agent/platform/base/clock.ts';
import { systemRng } from '../../agent/platform/base/entropy.ts';
import { newSeed, ready, signerOf, verifier } from '../../agent/platform/crypto/ed25519.ts';
import { tunnelCrypto } from '../../agent/platform/crypto/tunnel-crypto.ts';
import { GossipNode } from '../../agent/cluster/gossip/gossip-node.ts';
import { numericSocket, sendDatagram } from '../../agent/platform/io/sockets/numeric-socket.ts';
import type { Address } from '../../proto/env.ts';
import { isProbe } from '../../proto/pmtu/messages.ts';
import { DEFAULT_TIMING } from '../../proto/pmtu/options.ts';
import { Paths } from '../../proto/pmtu/paths.ts';
import { ProbeBudget } from '../../proto/pmtu/probe-budget.ts';
import { readRouteProbe, writeRouteProbe } from '../../proto/relay/messages.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { State } from '../../proto/state/replica/state.ts';
import { encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { macKey } from '../../proto/state/values/mac.ts';
import { encodeVtep, vtepKey } from '../../proto/state/values/vtep.ts';
import { CAPABILITY, encodeMeta } from '../../proto/swim/meta.ts';
import { Swim } from '../../proto/swim/swim.ts';
import { DataPathEcho, ECHO_TYPE, echoPeriodMs, isEcho } from '../../proto/tunnel/echo.ts';

const GOSSIP_PORT = 7946;
const DATA_PORT = 4789;
const VNI = 4096;
const LINK_BYTES = 1_500;
/** Of a hundred hosts in one process many answer late, and none is dead. */
const PATIENT = { probeTimeoutMs: 900, suspicionMult: 60 };
const TURN_MS = 50;
const PAUSE_MS = 50;
const LATE_MS = 20;
const SEARCHED_MS = 20_000;

const { values } = parseArgs({
  options: {
    ips: { type: 'string', default: '' },
    daemons: { type: 'string', default: '' },
    endpoints: { type: 'string', default: '10' },
  },
});
const ips = values.ips.split(',');
const daemons = values.daemons.split(',');
const log = pino({ level: 'silent' });
/** A hundred replicas in one process would take minutes to check each other's signatures. */
const trusting = { ...verifier, verify: () => true };

/**
 * Each host here probes the daemons alone, and is to do it as rarely as one that has all others for peers.
 */
const budget = new ProbeBudget(1);
ips.forEach(() => budget.countPath(1));
const confirmIdleMs = budget.confirmMs(false, DEFAULT_TIMING.confirmIdleMs);

async function openHost(ip: string, number: number): Promise<void> {
  const epoch = BigInt(wallMs());
  const name = `crowd-${number}`;
  const rng = systemRng();
  const state = new State(
    { node: name, epoch },
    { rng, wall: wallMs, signer: signerOf(newSeed()), verifier: trusting },
  );
  const now = monotonicMs();
  state.put(now, 0, TABLE.vtep, vtepKey(name), encodeVtep({ ip, port: DATA_PORT }));
  state.put(now, 0, TABLE.interest, interestKey(VNI), encodeInterest());
  for (let n = 0; n < Number(values.endpoints); n++) {
    const value = encodeEndpoint({ mobility: 0, ips: [`10.43.${number}.${n + 2}`], flags: 0, name: `c${n}` });
    state.put(now, VNI, TABLE.endpoint, macKey(0x02_00_00_00_00_00 + number * 65_536 + n), value);
  }
  const capabilities = CAPABILITY.echo | CAPABILITY.relocation | CAPABILITY.relayed | CAPABILITY.relay;
  const vtep = { ip, port: DATA_PORT };
  const meta = encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 1, epoch, vtep, capabilities });
  const seeds = daemons.map((daemon) => ({ ip: daemon, port: GOSSIP_PORT }));
  const swim = new Swim(
    { name, addr: { ip, port: GOSSIP_PORT }, meta, seeds, ...PATIENT },
    { rng, delegate: state.delegate },
  );
  const onFailure = (error: Error): void => {
    throw error;
  };
  const node = await GossipNode.open({ bindAddr: ip, gossipPort: GOSSIP_PORT, swim, state, onFailure, log });
  node.watch(() => undefined);
  answerAtDataPort(ip);
}

/** Echoes and path probes with the daemons alone. */
function answerAtDataPort(ip: string): void {
  const peers = new Map(
    daemons.map((daemon) => [
      daemon,
      { addr: { ip: daemon, port: DATA_PORT } satisfies Address, keyed: false },
    ]),
  );
  const openEcho = (): DataPathEcho => {
    const echo = new DataPathEcho({ crypto: tunnelCrypto, rng: systemRng(), wall: wallMs });
    echo.setKeys([], true);
    echo.setPeers(monotonicMs(), peers);
    return echo;
  };
  // Apart: one with so few peers would ask back after each request, which a host among many does not.
  const [asking, answering] = [openEcho(), openEcho()];
  const paths = new Paths({ rng: systemRng(), encrypt: () => undefined, timing: { confirmIdleMs } });
  for (const [name, { addr }] of peers)
    paths.setPeer(monotonicMs(), name, { addr, linkBytes: LINK_BYTES, isEncrypted: false });
  // In a cluster of some age, hosts don't confirm their paths in the same minutes.
  let aheadMs = 0;
  setTimeout(() => (aheadMs = Math.random() * confirmIdleMs), SEARCHED_MS);
  const pathsNow = (): number => monotonicMs() + aheadMs;
  const socket = numericSocket(4);
  const settle = (): void => {
    for (const sender of [asking, answering, paths])
      for (let out = sender.pollTransmit(); out !== undefined; out = sender.pollTransmit())
        sendDatagram(socket, out.bytes, out.to);
  };
  socket.on('message', (bytes, { address, port }) => {
    const from = { ip: address, port };
    const echo = bytes[0] === ECHO_TYPE.request ? answering : asking;
    if (isEcho(bytes)) echo.handleDatagram(monotonicMs(), bytes, from, false);
    else if (isProbe(bytes)) paths.handleDatagram(pathsNow(), bytes, bytes.length, from);
    const route = readRouteProbe(bytes);
    if (route?.kind === 'request')
      sendDatagram(socket, writeRouteProbe({ ...route, kind: 'answer' }), { ip: address, port: DATA_PORT });
    settle();
  });
  socket.bind(DATA_PORT, ip);
  const everyMs = echoPeriodMs(ips.length, true) * 0.95;
  let askedMs = monotonicMs() - Math.random() * everyMs;
  setInterval(() => {
    const now = monotonicMs();
    if (asking.nextDeadline() <= now && now - askedMs >= everyMs) {
      askedMs = now;
      asking.handleDeadline(now);
    }
    if (paths.nextDeadline() <= pathsNow()) paths.handleDeadline(pathsNow());
    settle();
  }, TURN_MS);
}

/** While this process is behind with its work, further hosts would only make the others seem dead. */
async function untilTime(): Promise<void> {
  for (let lateMs = Infinity; lateMs > LATE_MS;) {
    const before = monotonicMs();
    await sleep(PAUSE_MS);
    lateMs = monotonicMs() - before - PAUSE_MS;
  }
}

await ready;
for (const [index, ip] of ips.entries()) {
  await openHost(ip, index + 1);
  await untilTime();
}
process.stdout.write('ready\n');
