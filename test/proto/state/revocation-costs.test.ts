/** How many signature checks very many revocations of one host cause on others. */
import t from 'tap';
import { Lag } from '../../../proto/lag.ts';
import { toHex } from '../../../proto/bytes.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { revocationKey, signRevocation } from '../../../proto/state/trust/revocation.ts';
import type { Verifier } from '../../../proto/signing.ts';
import { State } from '../../../proto/state/replica/state.ts';
import { testRng } from '../../seed.ts';
import { fakeSigner, fakeVerifier } from './fake-identity.ts';

const WALL_MS = 1_700_000_000_000;
const EPOCH = BigInt(WALL_MS);
const keyHexOf = (name: string): string => toHex(fakeSigner(name).publicKey);
const isWord = (statement: Uint8Array): boolean =>
  new TextDecoder('latin1').decode(statement.subarray(0, 19)) === 'overlayd revocation';

/** A host that counts the revocations whose signature it checks. */
function counted(node: string, peers: readonly string[]): { state: State; looks: () => number } {
  let looks = 0;
  const verifier: Verifier = {
    ...fakeVerifier,
    verify: (key, statement, signature) => {
      if (isWord(statement)) looks++;
      return fakeVerifier.verify(key, statement, signature);
    },
  };
  const deps = {
    rng: testRng(),
    lag: new Lag(),
    wall: () => WALL_MS,
    signer: fakeSigner(node),
    verifier,
  };
  const options = { node, epoch: EPOCH, rateBytes: 1e9, burstBytes: 1e9 };
  const state = new State(options, deps);
  for (const peer of peers) state.handleMemberAlive(0, peer, EPOCH);
  return { state, looks: () => looks };
}

/** A host issues these revocations, or carries those of `by`. Returns its messages to `to`. */
function words(host: string, to: string, names: readonly string[], by = host): Uint8Array[] {
  const { state } = counted(host, [to]);
  for (const name of names) {
    const keyHex = keyHexOf(name);
    const word = signRevocation({ action: 'revoke', keyHex, name, stamp: WALL_MS }, by, fakeSigner(by));
    state.put(0, 0, TABLE.revocation, revocationKey({ keyHex }), word.bytes);
  }
  const messages: Uint8Array[] = [];
  for (let now = 0; now < 1_000; now += 10) {
    if (state.nextDeadline() <= now) state.handleDeadline(now);
    for (let out = state.pollTransmit(); out !== undefined; out = state.pollTransmit())
      if (out.to === to && !out.reliable) messages.push(out.bytes);
  }
  return messages;
}

const many = (count: number): string[] => Array.from({ length: count }, (_, i) => `x${i}`);

void t.test('revocations are verified in turns, and all within five seconds', async (test) => {
  const { state, looks } = counted('b', ['m']);
  for (const bytes of words('m', 'b', many(1_000))) state.handleMessage(1_000, 'm', bytes);
  test.ok(looks() <= 128, `${looks()} at once`);
  for (let now = 1_000; now <= 6_000; now += 10) {
    const before = looks();
    if (state.nextDeadline() <= now) state.handleDeadline(now);
    if (looks() - before > 128) test.fail(`${looks() - before} in one turn`);
  }
  test.equal(state.revocations.list().length, 1_000);
  test.equal(looks(), 1_000, 'each once');
});

void t.test('revocation checks for one host are rate-limited', async (test) => {
  const { state, looks } = counted('b', ['m', 'a']);
  const log = words('m', 'b', many(8_000));
  let now = 1_000;
  for (const bytes of log) state.handleMessage((now += 5), 'm', bytes);
  for (const end = now + 60_000; now < end; now += 50)
    if (state.nextDeadline() <= now) state.handleDeadline(now);
  // Plus those that b itself carries, at most 1,024.
  test.ok(looks() <= 4_096 + 4 * (now / 1_000) + 1_024, `${looks()} of 8,000 in ${now} ms`);
  // Revocations of another host are not delayed.
  for (const bytes of words('a', 'b', ['m'])) state.handleMessage(now, 'a', bytes);
  state.handleDeadline(now + 4_000);
  test.ok(state.identities.isRevoked('m'), 'within five seconds');
});

void t.test('many revocations of one host do not precede a few with many carriers', async (test) => {
  const honest = ['a', 'c', 'd'];
  const { state } = counted('b', ['m', ...honest]);
  for (const bytes of words('m', 'b', [...many(1_000), ...honest])) state.handleMessage(1_000, 'm', bytes);
  for (const name of honest)
    for (const bytes of words(name, 'b', ['m'], 'a')) state.handleMessage(1_000, name, bytes);
  for (let now = 1_000; now <= 6_000; now += 10) if (state.nextDeadline() <= now) state.handleDeadline(now);
  test.ok(state.identities.isRevoked('m'));
  for (const name of honest) test.notOk(state.identities.isRevoked(name), name);
});

void t.test('the records of expensive tables are limited for each host', async (test) => {
  const { state } = counted('b', ['m']);
  const writer = counted('m', ['b']).state;
  for (let i = 0; i < 1_500; i++) {
    const key = Uint8Array.of(0, 0, 0, 0, 0, 0, i >> 8, i & 255);
    writer.put(0, 0, TABLE.keyring, key, Uint8Array.of(1));
  }
  let now = 0;
  const pass = (): void => {
    for (const end = now + 200; now < end; now += 10) {
      if (writer.nextDeadline() <= now) writer.handleDeadline(now);
      for (let out = writer.pollTransmit(); out !== undefined; out = writer.pollTransmit())
        if (!out.reliable) state.handleMessage(now, 'm', out.bytes);
    }
  };
  pass();
  test.equal([...writer.records(0, TABLE.keyring)].length, 1_500, 'our own log is our own business');
  test.equal([...state.records(0, TABLE.keyring)].length, 1_024);
  for (let i = 0; i < 700; i++)
    writer.delete(now, 0, TABLE.keyring, Uint8Array.of(0, 0, 0, 0, 0, 0, i >> 8, i & 255));
  pass();
  writer.put(now, 0, TABLE.keyring, Uint8Array.of(1, 0, 0, 0, 0, 0, 0, 0), Uint8Array.of(1));
  pass();
  test.equal([...state.records(0, TABLE.keyring)].length, 1_024 - 700 + 1, 'what goes makes room');
});
