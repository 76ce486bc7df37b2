/**
 * Opens connections to port 80 of an address, so many a second, each with one HTTP question. Writes how it
 * goes, as JSON lines: connections that are over, failures by their cause, and who answered how often.
 */
import { get } from 'node:http';

const [host, perSecond] = process.argv.slice(2);
const TICK_MS = 20;
const ANSWER_MS = 20_000;

const failed: Record<string, number> = {};
const answers: Record<string, number> = {};
/** The numbers of the connections that are not over, in ascending order. */
const pending = new Set<number>();
let [begun, over, slowestMs] = [0, 0, 0];

function open(): void {
  const number = begun++;
  pending.add(number);
  const began = performance.now();
  const end = (counts: Record<string, number>, key: string): void => {
    if (!pending.delete(number)) return;
    over++;
    slowestMs = Math.max(slowestMs, Math.round(performance.now() - began));
    counts[key] = (counts[key] ?? 0) + 1;
  };
  const request = get({ host, agent: false, timeout: ANSWER_MS }, (response) => {
    let text = '';
    response.setEncoding('utf8');
    response.on('data', (chunk: string) => (text += chunk));
    response.on('end', () => end(text === '' ? failed : answers, text.trim() || 'empty'));
    response.on('error', (error: NodeJS.ErrnoException) => end(failed, `answer ${error.code}`));
  });
  request.on('timeout', () => request.destroy(new Error('silence')));
  request.on('error', (error: NodeJS.ErrnoException) => end(failed, error.code ?? error.message));
}

const start = performance.now();
setInterval(() => {
  // After a pause of the machine no more than this at once.
  const due = Math.min(((performance.now() - start) / 1_000) * Number(perSecond), begun + 50);
  while (begun < due) open();
}, TICK_MS);
setInterval(() => {
  const [overInOrder = begun] = pending;
  process.stdout.write(`${JSON.stringify({ begun, over, overInOrder, slowestMs, failed, answers })}\n`);
}, 250);
