import tap from 'tap';
import { LogLines } from '../../../../agent/clients/deploy/operate/log-lines.ts';

const stamp = (second: number): string => `2030-01-31T12:00:0${second}.000000001Z`;

function frame(channel: number, message: string): Buffer {
  const header = Buffer.alloc(8);
  header.writeUInt8(channel);
  header.writeUInt32BE(message.length, 4);
  return Buffer.concat([header, Buffer.from(message, 'latin1')]);
}

function read(lines: LogLines, bytes: Buffer, chunkBytes: number): string[] {
  const found = [];
  for (let at = 0; at < bytes.length; at += chunkBytes)
    found.push(...lines.push(bytes.subarray(at, at + chunkBytes)));
  return [...found, ...lines.end()].map(({ timestamp, text }) => `${timestamp} ${text}`);
}

void tap.test('the parts of a line are joined, although the other channel comes between them', async (t) => {
  const bytes = Buffer.concat([
    frame(1, `${stamp(1)} first `),
    frame(2, `${stamp(3)} \u001b[31m\u00ff\r\n`),
    frame(1, `${stamp(1)} half\n`),
    frame(1, `${stamp(2)} no end`),
    frame(3, 'Error grabbing logs\n'),
  ]);
  for (const chunkBytes of [1, 7, 1000]) {
    const lines = new LogLines(false);
    t.strictSame(read(lines, bytes, chunkBytes), [
      `${stamp(3)} \u001b[31m\u00ff\r`,
      `${stamp(1)} first half`,
      `${stamp(2)} no end`,
    ]);
    t.strictSame([lines.latest, lines.failure], [stamp(3), 'Error grabbing logs']);
  }
});

void tap.test("a terminal's long line loses the timestamps within it", async (t) => {
  const part = 'x'.repeat(16 << 10);
  const bytes = Buffer.from(`${stamp(1)} ${part}${stamp(1)} y\r\n${stamp(2)} $ `);
  for (const chunkBytes of [100, 100_000])
    t.strictSame(read(new LogLines(true), bytes, chunkBytes), [`${stamp(1)} ${part}y\r`, `${stamp(2)} $ `]);
});

void tap.test('a line without an end is not kept for ever', async (t) => {
  const lines = new LogLines(false);
  const part = frame(1, `${stamp(1)} ${'x'.repeat(16 << 10)}`);
  const lengths = Array.from({ length: 64 }, () => lines.push(part)).flatMap(
    (each) => each[0]?.text.length ?? [],
  );
  t.strictSame(lengths, [1 << 20]);
});
