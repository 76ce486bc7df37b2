/** The sizes of DNS responses, and queries with random damage. */
import t from 'tap';
import { array, assert, constantFrom, nat, option, property, tuple } from 'fast-check';
import { answerQuery } from '../../../proto/names/answer.ts';
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import { encodeName, writeFailure } from '../../../proto/names/message.ts';
import type { Transport } from '../../../proto/names/message.ts';
import { testSeed } from '../../seed.ts';
import { query, readResponse } from './dns-messages.ts';
import type { ReadResponse } from './dns-messages.ts';

const SEED = testSeed();
const ipv4 = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => `10.1.${i >> 8}.${i & 0xff}`);
const IPV6 = Array.from({ length: 256 }, (_, i) => `fd01::${(i + 1).toString(16)}`);
const NAMES = new Map([
  ['many', [...ipv4(256), ...IPV6]],
  ['thirty', ipv4(30)],
  ['huge', ipv4(5_000)],
]);
const NETWORK: NamedNetwork = { name: 'n', addresses: (name) => NAMES.get(name), nameOf: () => 'many' };

function ask(message: Uint8Array, transport: Transport = 'udp'): ReadResponse & { count: number } {
  const verdict = answerQuery(message, [NETWORK], 0, transport);
  if (typeof verdict === 'string') throw new Error(verdict);
  const response = readResponse(verdict);
  return { ...response, count: response.answers.length };
}

void t.test(
  'a response has the size that the client accepts, and TC if records are missing',
  async (test) => {
    test.has(ask(query('thirty', 'A')), { count: 30, isTruncated: false, hasOpt: false });
    test.has(ask(query('many', 'A')), { count: 30, isTruncated: true });
    test.has(ask(query('many', 'AAAA')), { count: 17, isTruncated: true });
    test.has(ask(query('many', 'A', { udpBytes: 0 })), { count: 29, isTruncated: true, hasOpt: true });
    test.has(ask(query('many', 'A', { udpBytes: 1_232 })), { count: 74, isTruncated: true });
    const exact = 22 + 256 * 16 + 11;
    test.has(ask(query('many', 'A', { udpBytes: exact - 1 })), { count: 255, isTruncated: true });
    test.has(ask(query('many', 'A', { udpBytes: exact })), { count: 256, isTruncated: false });
    test.strictSame(ask(query('many', 'A'), 'tcp').answers, ipv4(256));
    test.strictSame(ask(query('many', 'AAAA', { udpBytes: 512 }), 'tcp').answers, IPV6);
    test.has(ask(query('huge', 'A'), 'tcp'), { count: 4_094, isTruncated: true });
    test.has(ask(query('huge', 'A', { udpBytes: 65_535 })), { count: 4_092, isTruncated: true });
  },
);

void t.test('unsupported and damaged queries get the right error code or are forwarded', async (test) => {
  test.has(ask(query('many', 'A', { udpBytes: 512, ednsVersion: 1 })), { rcode: 16, count: 0 });
  test.has(readResponse(writeFailure(query('x.test', 'TXT', { id: 7 }))), {
    id: 7,
    rcode: 2,
    name: 'x.test',
  });
  const update = query('x', 'SOA').fill(0x28, 2, 3);
  test.equal(Buffer.from(writeFailure(update)).toString('hex'), 'abcda8820000000000000000');
  const cut = query('many', 'A', { udpBytes: 512 }).subarray(0, -1);
  test.equal(answerQuery(cut, [NETWORK], 0), 'unknown', 'Docker responds to a damaged OPT record');
  const dotted = query('many-n', 'A').fill('.', 17, 18);
  test.equal(answerQuery(dotted, [NETWORK], 0), 'unknown', 'a dot in a label does not separate labels');
});

void t.test('names with empty or overlong labels are not encoded', async (test) => {
  test.strictSame([...encodeName('a.bc')!], [1, 0x61, 2, 0x62, 0x63, 0]);
  const longest = `${'x'.repeat(63)}.`.repeat(4).slice(0, 253);
  test.equal(encodeName(longest)?.length, 255);
  for (const name of ['', 'a..b', 'a.', 'x'.repeat(64), `${longest}x`])
    test.equal(encodeName(name), undefined);
});

void t.test('a damaged query never throws, and every response is well-formed', async (test) => {
  const seeds = [
    query('many', 'A', { udpBytes: 1_232 }),
    query('many.n', 'AAAA'),
    query('thirty', 'MX', { udpBytes: 512 }),
    query('1.0.1.10.in-addr.arpa', 'PTR', { udpBytes: 4_096 }),
    query(`${'0.'.repeat(32)}ip6.arpa`, 'PTR'),
  ];
  const verdicts = new Set<string>();
  const law = property(
    constantFrom(...seeds),
    array(tuple(nat(100), constantFrom(0, 1, 2, 41, 46, 63, 64, 0x80, 0xc0, 0xff)), { maxLength: 4 }),
    option(nat(100), { freq: 2 }),
    constantFrom<Transport>('udp', 'tcp'),
    (seed, changes, length, transport) => {
      const bytes = Buffer.from(seed);
      for (const [at, value] of changes) bytes[at % bytes.length] = value;
      const message = bytes.subarray(0, length ?? undefined);
      const verdict = answerQuery(message, [NETWORK], 0.5, transport);
      verdicts.add(typeof verdict === 'string' ? verdict : 'answered');
      if (typeof verdict === 'string') return verdict === 'malformed' || writeFailure(message).length >= 12;
      const { id, hasOpt } = readResponse(verdict);
      return id === message.readUInt16BE() && (verdict.length <= 512 || hasOpt || transport === 'tcp');
    },
  );
  await test.resolves(assert(law, { seed: SEED, numRuns: 5_000 }), `seed ${SEED}`);
  test.equal(verdicts.size, 3, 'all verdicts occurred');
});
