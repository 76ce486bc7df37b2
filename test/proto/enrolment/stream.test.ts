/** The enrolment stream of a simulated member under bad input: its bounds, and a seeded fuzz test. */
import t from 'tap';
import type { Test } from 'tap';
import { fromHex } from '../../../proto/bytes.ts';
import { Counters } from '../../../proto/counters.ts';
import { signAdmission } from '../../../proto/enrolment/admission.ts';
import { Channel } from '../../../proto/enrolment/channel.ts';
import type { ChannelDeps } from '../../../proto/enrolment/channel.ts';
import type { Message } from '../../../proto/enrolment/messages.ts';
import { memberPsk } from '../../../proto/enrolment/token.ts';
import { below } from '../../../proto/rng.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { TunnelCrypto } from '../../../proto/tunnel/crypto.ts';
import { testSeed } from '../../seed.ts';
import { cheapIdentity } from '../../sim/cheap-identity.ts';
import type { Identity } from '../../sim/cheap-identity.ts';
import { ClosedCluster } from '../../sim/closed-cluster.ts';
import type { ClosedHost } from '../../sim/closed-host.ts';
import { IS_SOAK } from '../../soak.ts';
import { mutate } from './mutate.ts';

const CLUSTERS = IS_SOAK ? 300 : 15;
const ROUNDS = 20;
const SYNC: Message = { type: 'sync', hash: '00'.repeat(32) };
const { crypto } = cheapIdentity('any');

/** Two members and a host outside. `hooks` change the cryptography of the members. */
function setUp(hooks: Partial<TunnelCrypto> = {}, seed = testSeed()) {
  const cluster = new ClosedCluster(seed);
  const add = (name: string, changes = {}): ClosedHost =>
    cluster.add(name, { identity: { ...cheapIdentity(name), crypto: { ...crypto, ...changes } } });
  const [a, b, outside] = [add('a', hooks), add('b', hooks), add('outside')];
  a.found();
  cluster.admit(b, a);
  cluster.sim.run(5_000);
  const psk = memberPsk(crypto, a.enrolment.cluster!.id);
  /** Dials a with the members' psk, sends SYNC, and passes each response to `onMessage`. */
  const dial = (
    from: ClosedHost,
    identity: Identity,
    onMessage: (channel: Channel, message: Message) => void,
  ): string[] => {
    const failures: string[] = [];
    from.node.do((swim, now) => {
      const deps: ChannelDeps = { ...identity, swim, rng: cluster.sim.rng, counters: new Counters() };
      Channel.dial(now, deps, { addr: a.node.addr, keyHex: a.keyHex, psk }, (channel) => ({
        first: () => SYNC,
        handleMessage: (_now, message) => onMessage(channel, message),
        handleFailure: (_now, error) => void failures.push(error),
      }));
    });
    return failures;
  };
  return { cluster, a, b, outside, psk, dial };
}

void t.test('a host that knows the cluster id but is no member learns only that it is refused', async (t) => {
  const { cluster, b, outside, dial } = setUp();
  const messages: Message[] = [];
  dial(outside, cheapIdentity('outside'), (channel, message) => {
    if (message.type === 'sync') channel.send([{ type: 'end' }]);
    else messages.push(message);
  });
  const claimed = { ...cheapIdentity('outside'), signer: cheapIdentity(b.name).signer };
  const failures = dial(outside, claimed, (_channel, message) => messages.push(message));
  cluster.sim.run(1_000);
  t.same(messages, [{ type: 'refused', refusal: { reason: 'not-member', detail: '' } }]);
  t.equal(failures.length, 1, "a handshake that claims a member's identity without its key gets no answer");
});

void t.test('a channel that has ended encrypts nothing with its overwritten keys', async (t) => {
  const { cluster, b, dial } = setUp();
  const encrypt = t.captureFn((...values: Parameters<TunnelCrypto['encrypt']>) => crypto.encrypt(...values));
  const counts: number[] = [];
  dial(b, { ...cheapIdentity(b.name), crypto: { ...crypto, encrypt } }, (channel) => {
    channel.end();
    const before = encrypt.calls.length;
    channel.send([SYNC]);
    counts.push(encrypt.calls.length - before);
  });
  cluster.sim.run(1_000);
  t.same(counts, [0]);
});

void t.test('an admission proves a membership only with the signature of a member', async (t) => {
  const repliesTo = (signer: Identity['signer'], changes = {}): string[] => {
    const { cluster, a, outside, dial } = setUp();
    const { name, keyHex } = outside;
    const content = { name, keyHex, flags: 0, stamp: 1, clusterId: a.saved!.id, ...changes };
    const bytes = fromHex(signAdmission(content, signer).hex);
    const replies = new Set<string>();
    dial(outside, cheapIdentity('outside'), (channel, { type }) => {
      if (type === 'sync') channel.send([{ type: 'admission', bytes }, { type: 'end' }]);
      else replies.add(type);
    });
    cluster.sim.run(1_000);
    t.equal(a.saved!.admissions.length, replies.has('view') ? 3 : 2, 'only a valid proof is stored');
    return [...replies];
  };
  const [member, own] = [cheapIdentity('b').signer, cheapIdentity('outside').signer];
  t.same(repliesTo(member), ['admission', 'invitation', 'end', 'view']);
  t.same(repliesTo(own), ['refused']);
  t.same(repliesTo(member, { clusterId: '00'.repeat(16) }), ['refused']);
  t.same(repliesTo(member, { keyHex: '11'.repeat(32) }), ['refused']);
  t.same(repliesTo({ ...own, publicKey: member.publicKey }), []);
});

void t.test('a wrong mac1 costs no Diffie-Hellman, gets no answer, and mutes only enrolment', async (t) => {
  let operations = 0;
  const x25519: TunnelCrypto['x25519'] = (...args) => {
    operations++;
    return crypto.x25519(...args);
  };
  const { cluster, a, b, psk } = setUp({ x25519 });
  operations = 0;
  let answeredBytes = 0;
  const frame = Uint8Array.of(0, 160, ...new Uint8Array(160));
  new DataView(frame.buffer).setUint32(2, psk.id);
  for (let i = 0; i < 30; i++) {
    b.node.do((swim, now) =>
      swim.enrolmentStreams.dial(now, a.node.addr, (stream) => {
        stream.write(frame);
        return { handleData: (_now, bytes) => void (answeredBytes += bytes.length), handleFailure: () => {} };
      }),
    );
    cluster.sim.run(10);
  }
  t.same([operations, answeredBytes], [0, 0]);
  t.equal(a.enrolment.counters().get('drop:mac'), 20);
  const count = (name: string): number => a.node.swim.counters().counts.get(name) ?? 0;
  t.equal(count('drop:enrolment-muted'), 10);
  const before = count('pushPull:in');
  b.node.join(a.node.addr.ip);
  cluster.sim.run(10);
  t.ok(count('pushPull:in') > before);
});

void t.test('handshakes, time and bytes are bounded', async (t) => {
  const { cluster, a, b, dial } = setUp();
  const identity = cheapIdentity('b');
  const answered = new Set<Channel>();
  const silent = Array.from({ length: 60 }, () => dial(b, identity, (channel) => answered.add(channel)));
  cluster.sim.run(100);
  t.same([answered.size, a.enrolment.counters().get('drop:busy')], [50, 10]);
  cluster.sim.run(10_100);
  t.ok(
    silent.every((failures) => failures.length === 1),
    'streams that stall are closed',
  );

  cluster.sim.network.impair({ chunkBytes: 65_536 });
  // An invitation with one issuer, and padding.
  const padded = new Uint8Array(60_000).fill(1, 45, 46);
  dial(b, identity, (channel, { type }) => {
    if (type === 'sync')
      channel.send(Array.from({ length: 300 }, () => ({ type: 'invitation', bytes: padded })));
  });
  cluster.sim.run(1_000);
  t.match(a.events.at(-1), { type: 'synced', host: 'b', error: 'the stream is too long' });
});

/**
 * Damages the bytes of streams, the messages inside their encryption, and records. Returns the errors of all
 * SYNCs.
 */
function fuzz(t: Test, seed: number): (string | undefined)[] {
  let damage: 'bytes' | 'messages' | undefined;
  const encrypt: TunnelCrypto['encrypt'] = (key, nonce, aad, plain) =>
    crypto.encrypt(key, nonce, aad, damage === 'messages' && rng.float() < 0.1 ? mutate(rng, plain) : plain);
  const { cluster, a, b, outside } = setUp({ encrypt }, seed);
  const { network } = cluster.sim;
  const rng = cluster.sim.rng.fork('fuzz');
  const write = network.write.bind(network);
  network.write = (receiver, id, bytes) =>
    write(receiver, id, damage === 'bytes' && rng.float() < 0.2 ? mutate(rng, bytes) : bytes);
  network.impair({ chunkBytes: 64 });
  const cancelled = a.invite();
  a.do((enrolment, now) => enrolment.cancelInvitation(now, cancelled.id));
  const records = [TABLE.admission, TABLE.invitation].flatMap((table) => [...a.state.records(0, table)]);
  for (let round = 0; round < ROUNDS; round++) {
    damage = round % 2 === 0 ? 'bytes' : 'messages';
    const { table, key, value } = records[below(rng, records.length)]!;
    b.do((_enrolment, now) => b.state.put(now, 0, table, key, mutate(rng, value)));
    // A reusable token starts a SYNC with lists and a secret.
    b.invite({ isReusable: true, ttlMs: 1_000 });
    outside.join(cancelled.token);
    cluster.sim.run(1_100);
  }
  damage = undefined;
  cluster.sim.run(15_000);
  t.same([a.members, b.members, outside.keys], [['a', 'b'], ['a', 'b'], []], `seed ${seed}`);
  t.ok(a.enrolment.counters().has('drop:record'));
  t.equal(cluster.join(outside, a.invite().token), 'joined');
  return [...a.events, ...b.events].flatMap((event) => (event.type === 'synced' ? [event.error] : []));
}

void t.test('damaged bytes, messages and records never throw or change the members', async (t) => {
  const errors = new Set(Array.from({ length: CLUSTERS }, (_, i) => fuzz(t, testSeed() + i)).flat());
  t.ok(errors.size >= 8, `the damage caused ${errors.size} different outcomes`);
});
