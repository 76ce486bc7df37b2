/**
 * Runs a simulated closed cluster once for the target `enrolment`. It provides the disk of the host under
 * test, and the plaintext that the other hosts have sent in their enrolment streams, as seeds.
 */
import { fromHex, toHex } from '../../proto/bytes.ts';
import { decodeAdmission } from '../../proto/enrolment/admission.ts';
import { checkpointHex, newCheckpoint, signVote } from '../../proto/enrolment/checkpoint.ts';
import { encodeMessage } from '../../proto/enrolment/messages.ts';
import { cheapIdentity } from '../sim/cheap-identity.ts';
import type { Identity } from '../sim/cheap-identity.ts';
import { ClosedCluster } from '../sim/closed-cluster.ts';
import { ClosedHost } from '../sim/closed-host.ts';
import { WITH_RELAY } from '../sim/homes.ts';
import { Simulation } from '../sim/simulation.ts';

/** The host "a" has founded the cluster. The last three join only after its disk is copied. */
export const NAMES = ['a', 'admin', 'worker', 'revoked', 'guest', 'vm', 'runner'] as const;
export type Name = (typeof NAMES)[number];

export interface Conversation {
  readonly sender: Name;
  readonly messages: Uint8Array[];
}

export interface RecordedCluster {
  readonly clusterId: string;
  /** Copies of "a" and "worker" from before the use of the tokens, and the simulated time of the copies. */
  readonly copies: ReadonlyMap<string, ClosedHost>;
  readonly copiedAtMs: number;
  readonly tokens: ReadonlyMap<Name, string>;
  readonly conversations: readonly Conversation[];
  /** A message with a checkpoint for which the members have voted. */
  readonly checkpoint: Uint8Array;
}

export const ipOf = (name: Name): string => `10.0.0.${NAMES.indexOf(name) + 1}`;

export function recordCluster(): RecordedCluster {
  const cluster = new ClosedCluster(1);
  const conversations = new Map<string, Conversation>();
  const add = (name: Name): ClosedHost =>
    cluster.add(name, { ip: ipOf(name), identity: recording(name, conversations), capabilities: WITH_RELAY });
  const join = (name: Name, token: string): ClosedHost => {
    const host = add(name);
    if (cluster.join(host, token) !== 'joined') throw new Error(`${name} was not admitted`);
    cluster.sim.run(3_000);
    return host;
  };

  const a = add('a');
  a.found();
  const admin = join('admin', a.invite().token);
  const worker = join('worker', a.invite({ networks: ['red'] }).token);
  a.revoke(join('revoked', a.invite().token));
  const tokens = new Map<Name, string>([
    ['guest', a.invite().token],
    ['vm', a.invite({ isReusable: true, isEphemeral: true }).token],
    ['runner', a.invite({ isReusable: true, networks: 'all' }).token],
  ]);
  cluster.sim.run(5_000);

  const copies = new Map([a, worker].map((host) => [host.name, copyOf(host)]));
  const copiedAtMs = cluster.sim.now;
  const checkpoint = checkpointOf(a, [a, admin, worker]);

  // The copies learn the following changes only from the conversations.
  const [guest, vm] = [...tokens].map(([name, token]) => join(name, token));
  admin.invite({ isReusable: true });
  admin.invite({ isReusable: true, networks: ['red'] });
  cluster.sim.run(3_000);
  admin.revoke(vm!);
  admin.do((enrolment, now) => enrolment.demote(now, guest!.name, ['red']));
  worker.do((enrolment, now) => enrolment.askAddress(now, { witness: 'a', addr: a.node.addr }, () => {}));
  cluster.sim.run(3_000);
  worker.announceStandIn();
  cluster.sim.run(1_500);

  const clusterId = a.enrolment.cluster!.id;
  return { clusterId, copies, copiedAtMs, tokens, conversations: [...conversations.values()], checkpoint };
}

function copyOf(host: ClosedHost): ClosedHost {
  const { name, node } = host;
  return new ClosedHost(new Simulation(1), {
    name,
    ip: node.addr.ip,
    identity: cheapIdentity(name),
    copyOf: host,
  });
}

/** Only the messages of a handshake have associated data. Each direction of a stream has its own key. */
function recording(sender: Name, conversations: Map<string, Conversation>): Identity {
  const identity = cheapIdentity(sender);
  const encrypt: Identity['crypto']['encrypt'] = (key, nonce, aad, plain) => {
    if (aad.length === 0)
      conversations.getOrInsertComputed(toHex(key), () => ({ sender, messages: [] })).messages.push(plain);
    return identity.crypto.encrypt(key, nonce, aad, plain);
  };
  return { ...identity, crypto: { ...identity.crypto, encrypt } };
}

/** A real checkpoint needs hundreds of revocations, which would not fit an input. */
function checkpointOf(founder: ClosedHost, members: readonly ClosedHost[]): Uint8Array {
  const roots = founder
    .saved!.admissions.map((hex) => decodeAdmission(fromHex(hex)))
    .filter(({ name }) => members.some((member) => member.name === name))
    .map((origin) => ({ ...origin, origin }));
  const unsigned = newCheckpoint(cheapIdentity('').crypto, {
    number: 1,
    stamp: Math.floor(founder.state.clock.read()),
    roots,
    revoked: [],
    demoted: [],
    closedInvitations: new Set(),
  });

  const votes = new Map(members.map(({ keyHex, signer }) => [keyHex, signVote(unsigned.hash, signer)]));
  return encodeMessage({ type: 'checkpoint', bytes: fromHex(checkpointHex({ ...unsigned, votes })) });
}
