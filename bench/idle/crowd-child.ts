/**
 * Many hosts in one process, on real sockets and with the real protocols, as company for daemons: members
 * with records, whose data ports answer. Arguments: `--ips 10.77.1.1,… --daemons IP,… --endpoints N` (of each
 * host).
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { pino } from 'pino';
import { VERSION } from '../../agent/platform/base/version.ts';
import { monotonicMs, wallMs } from '../../agent/platform/base/clock.ts';
import { systemRng } from '../../agent/platform/base/entropy.ts';
import { newSeed, ready, signerOf, verifier } from '../../agent/platform/crypto/ed25519.ts';
import { GossipNode } from '../../agent/cluster/gossip/gossip-node.ts';
import { Lag } from '../../proto/lag.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { State } from '../../proto/state/replica/state.ts';
import { encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { macKey } from '../../proto/state/values/mac.ts';
import { encodeVtep, vtepKey } from '../../proto/state/values/vtep.ts';
import { CAPABILITIES_OF_ALL_HOSTS, CAPABILITY, encodeMeta } from '../../proto/swim/meta.ts';
import { Swim } from '../../proto/swim/swim.ts';
import { DATA_PORT, DataPort } from '../harness/data-port.ts';

const GOSSIP_PORT = 7946;
const VNI = 4096;
/** Of a hundred hosts in one process many answer late, and none is dead. */
const PATIENT = { probeTimeoutMs: 900, suspicionMult: 60 };
const TURN_MS = 50;
const PAUSE_MS = 50;
const LATE_MS = 20;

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

async function openHost(ip: string, number: number): Promise<void> {
  const epoch = BigInt(wallMs());
  const name = `crowd-${number}`;
  const rng = systemRng();
  const lag = new Lag();
  const state = new State(
    { node: name, epoch },
    { rng, lag, wall: wallMs, signer: signerOf(newSeed()), verifier: trusting },
  );
  const now = monotonicMs();
  state.put(now, 0, TABLE.vtep, vtepKey(name), encodeVtep({ ip, port: DATA_PORT }));
  state.put(now, 0, TABLE.interest, interestKey(VNI), encodeInterest());
  for (let n = 0; n < Number(values.endpoints); n++) {
    const value = encodeEndpoint({ mobility: 0, ips: [`10.43.${number}.${n + 2}`], flags: 0, name: `c${n}` });
    state.put(now, VNI, TABLE.endpoint, macKey(0x02_00_00_00_00_00 + number * 65_536 + n), value);
  }
  const capabilities = CAPABILITIES_OF_ALL_HOSTS | CAPABILITY.relay;
  const vtep = { ip, port: DATA_PORT };
  const meta = encodeMeta({
    stateProtocolMin: 1,
    stateProtocolMax: 1,
    epoch,
    vtep,
    capabilities,
    version: VERSION,
  });
  const seeds = daemons.map((daemon) => ({ ip: daemon, port: GOSSIP_PORT }));
  const swim = new Swim(
    { name, addr: { ip, port: GOSSIP_PORT }, meta, seeds, ...PATIENT },
    { rng, lag, delegate: state.delegate },
  );
  const onFailure = (error: Error): void => {
    throw error;
  };
  const node = await GossipNode.open({ bindAddr: ip, gossipPort: GOSSIP_PORT, swim, state, onFailure, log });
  node.watch(() => undefined);
  const dataPort = new DataPort(ip, daemons, ips.length);
  setInterval(() => dataPort.tick(monotonicMs()), TURN_MS);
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
