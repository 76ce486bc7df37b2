import t from 'tap';
import { array, assert, nat, property, uint8Array } from 'fast-check';
import { isDeepStrictEqual } from 'node:util';
import { FrameReader, frame } from '../../../proto/names/tcp-framing.ts';
import { testSeed } from '../../seed.ts';

const SEED = testSeed();

void t.test('messages come out whole and in order, however the stream is split', async (test) => {
  const messages = array(uint8Array({ maxLength: 300, size: 'max' }), { maxLength: 5 });
  const law = property(messages, array(nat(40)), (sent, sizes) => {
    const reader = new FrameReader(300);
    const stream = Buffer.concat(sent.map(frame));
    let at = 0;
    const chunks = [...sizes, stream.length].map((size) => stream.subarray(at, (at += size)));
    return isDeepStrictEqual(
      chunks.flatMap((chunk) => [...reader.read(chunk)]),
      [...sent],
    );
  });
  await test.resolves(assert(law, { seed: SEED, numRuns: 300 }), `seed ${SEED}`);
});

void t.test('a message above the limit is refused by its length alone', async (test) => {
  const read = [...new FrameReader(256).read(Uint8Array.of(0, 1, 7, 1, 1))];
  test.strictSame(read, [Uint8Array.of(7), 'too-long']);
});
