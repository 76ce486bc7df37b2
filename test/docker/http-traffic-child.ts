/**
 * Sends the streams of requests that its argument describes (http-traffic.ts), and repeats no request. It
 * prints a line of JSON when a request begins, and another when it ends.
 */
import { Agent, get } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import type { Line, Stream } from './http-traffic.ts';

const TIMEOUT_MS = 30_000;
let count = 0;

function print(line: Line): void {
  process.stdout.write(`${JSON.stringify(line)}\n`);
}

async function request({ title, url }: Stream, agent: Agent | false): Promise<void> {
  const number = count++;
  print({ number, title });

  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      get(url, { agent, signal: AbortSignal.timeout(TIMEOUT_MS) }, resolve).on('error', reject);
    });
    const body = (await text(response)).trim();
    if (response.statusCode !== 200) throw new Error(`${response.statusCode} ${body}`);
    print({ number, title, server: body });
  } catch (error) {
    print({ number, title, failure: (error as Error).message });
  }
}

async function send(stream: Stream): Promise<never> {
  const agent = stream.isKept && new Agent({ keepAlive: true });
  for (;;) {
    const sent = request(stream, agent);
    if (stream.isKept) await sent;
    await sleep(stream.pauseMs);
    // After a stall of this process, the timer comes before the news of a closed connection.
    await nextTurn();
  }
}

await Promise.all((JSON.parse(process.argv[2]!) as Stream[]).map(send));
