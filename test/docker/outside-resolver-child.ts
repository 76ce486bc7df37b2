/** A resolver of the outside world at 127.0.0.1:53: it knows every name under .example, and nothing else. */
import { createSocket } from 'node:dgram';
import { readQuestion, writeResponse } from '../../proto/names/message.ts';

const NXDOMAIN = 3;

const socket = createSocket('udp4');
socket.on('message', (message, { port, address }) => {
  const question = readQuestion(message);
  if (typeof question === 'string') return;
  const isKnown = question.name.endsWith('.example');
  const records = isKnown && question.type === 1 ? [Uint8Array.of(192, 0, 2, 7)] : [];
  const answer = writeResponse(message, question, 'udp', {
    rcode: isKnown ? 0 : NXDOMAIN,
    records,
    ttlSeconds: 60,
  });
  socket.send(answer, port, address);
});
socket.bind(53, '127.0.0.1', () => process.stdout.write('listening\n'));
