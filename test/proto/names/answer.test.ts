import t from 'tap';
import { array, assert, constantFrom, double, nat, oneof, property, tuple, uint8Array } from 'fast-check';
import { answerQuery } from '../../../proto/names/answer.ts';
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import { readQuestion } from '../../../proto/names/message.ts';
import { bytesToIp } from '../../../proto/address.ts';
import { testSeed } from '../../seed.ts';

const SEED = testSeed();
const [A, MX, AAAA] = [1, 15, 28];

const network = (name: string, known: Readonly<Record<string, readonly string[]>>): NamedNetwork => ({
  name,
  addresses: (asked) => (Object.hasOwn(known, asked) ? known[asked] : undefined),
});
const BLUE = network('Blue', { db: ['10.1.0.2', 'fd01::2'], web: ['10.1.0.3', '10.1.0.4', '10.1.0.5'] });
const GREEN = network('green', { db: ['10.2.0.2'], six: ['fd02::6'] });

function question(name: string, type: number, more: readonly number[] = []): Uint8Array {
  const labels = name.split('.').flatMap((label) => [label.length, ...Buffer.from(label)]);
  return Uint8Array.from([0xab, 0xcd, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, ...labels, 0, 0, type, 0, 1, ...more]);
}

/** Addresses in an answer; throws when it is none. */
function addresses(asked: Uint8Array, answer: unknown): string[] {
  if (!(answer instanceof Uint8Array)) throw new Error(`no answer: ${String(answer)}`);
  const read = readQuestion(asked);
  if (typeof read === 'string') throw new Error(read);
  const view = new DataView(answer.buffer);
  if (view.getUint16(0) !== 0xabcd || view.getUint16(2) !== 0x8180) throw new Error('another header');
  const found: string[] = [];
  let at = read.end;
  for (let left = view.getUint16(6); left > 0; left--) {
    if (view.getUint32(at + 6) !== 5) throw new Error('TTL');
    const length = view.getUint16(at + 10);
    found.push(bytesToIp(answer.subarray(at + 12, at + 12 + length)) ?? 'no address');
    at += 12 + length;
  }
  if (at !== answer.length) throw new Error('bytes left over');
  return found;
}

const ask = (name: string, type: number, random = 0, networks = [BLUE, GREEN]): string[] => {
  const asked = question(name, type);
  return addresses(asked, answerQuery(asked, networks, random));
};

void t.test('names are answered by family, from the first network that has them', async (test) => {
  test.strictSame(ask('db', A), ['10.1.0.2']);
  test.strictSame(ask('DB', AAAA), ['fd01::2'], 'in any case');
  test.strictSame(ask('db.blue', A), ['10.1.0.2'], 'on one network alone');
  test.strictSame(ask('six', A), [], 'no address of that family: an empty answer, not NXDOMAIN');
  test.strictSame(ask('db', MX), []);
  test.equal(answerQuery(question('db', A), [], 0), 'unknown');
  test.equal(
    answerQuery(question('DB', A), [{ name: 'bridged', addresses: () => 'upstream' }, BLUE], 0),
    'unknown',
    'another has the name',
  );
  for (const name of ['nobody', 'db.example', 'constructor', 'blue'])
    test.equal(answerQuery(question(name, A), [BLUE, GREEN], 0), 'unknown', name);
});

void t.test('the order of several addresses rotates between responses', async (test) => {
  test.strictSame(ask('web', A, 0), ['10.1.0.3', '10.1.0.4', '10.1.0.5']);
  test.strictSame(ask('web', A, 0.4), ['10.1.0.4', '10.1.0.5', '10.1.0.3']);
  test.strictSame(ask('web', A, 0.99), ['10.1.0.5', '10.1.0.3', '10.1.0.4']);
});

void t.test('a malformed query is distinguished from one that needs a full resolver', async (test) => {
  const verdict = (change: (bytes: Uint8Array) => void): unknown => {
    const asked = question('db', A);
    change(asked);
    return answerQuery(asked, [BLUE], 0);
  };
  test.equal(answerQuery(question('db', A).subarray(0, -1), [BLUE], 0), 'malformed', 'cut short');
  test.equal(answerQuery(new Uint8Array(11), [BLUE], 0), 'malformed');
  test.equal(
    verdict((bytes) => (bytes[2] = 0x80)),
    'malformed',
    'a response',
  );
  test.equal(
    verdict((bytes) => (bytes[12] = 0xc0)),
    'malformed',
    'a compressed question',
  );
  test.equal(
    verdict((bytes) => (bytes[2] = 0x28)),
    'unknown',
    'an update',
  );
  test.equal(
    verdict((bytes) => (bytes[5] = 2)),
    'unknown',
    'two questions',
  );
  test.equal(
    verdict((bytes) => (bytes[bytes.length - 1] = 3)),
    'unknown',
    'another class',
  );
});

void t.test("names resolve under the runtime's domain, which is never forwarded", async (test) => {
  const verdictOf = (asked: Uint8Array, isComplete = true) =>
    answerQuery(asked, [BLUE, GREEN], 0, 'udp', { name: 'dns.podman', isComplete });
  const rcodeOf = (name: string, type: number): unknown => verdictOf(question(name, type))[3];
  const known = question('db.green.DNS.podman', A);
  test.strictSame(addresses(known, verdictOf(known)), ['10.2.0.2']);
  test.equal(rcodeOf('nobody.dns.podman', A), 0x83, 'NXDOMAIN lets the client try the plain name');
  test.equal(rcodeOf('db.dns.podman', 16), 0x80, 'a known name has no TXT record');
  test.equal(verdictOf(question('nobody.dns.podman', A), false), 'unknown', 'names may still arrive');
  test.equal(verdictOf(question('db.nodns.podman', A)), 'unknown');
});

void t.test('random input never throws, and every response is valid for its query', async (test) => {
  const header = tuple(nat(255), nat(255), constantFrom(0, 1, 0x80), nat(255), constantFrom(0, 0, 1), nat(3));
  const nearly = tuple(header, uint8Array({ maxLength: 40 })).map(([head, rest]) =>
    Uint8Array.from([...head, 0, 0, 0, 0, 0, 0, 2, 0x64, 0x62, ...rest]),
  );
  const law = property(
    array(oneof(uint8Array({ maxLength: 600 }), nearly), { maxLength: 20 }),
    double({ min: 0, max: 1, maxExcluded: true, noNaN: true }),
    (messages, random) =>
      messages.every((message) => {
        const verdict = answerQuery(message, [BLUE, GREEN], random);
        if (typeof verdict === 'string') return true;
        const isError = (verdict[3]! & 0x0f) !== 0;
        return !isError && verdict.length <= 512 && verdict[0] === message[0] && verdict[1] === message[1];
      }),
  );
  await test.resolves(assert(law, { seed: SEED, numRuns: 500 }), `seed ${SEED}`);
});
