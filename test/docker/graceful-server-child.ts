/**
 * Serves its name on port 80, and loses nobody when it is told to end: it goes on until no new connections
 * have come for a second and the test has created /tmp/drained.
 * Runs in a container, where nothing but Node is.
 */
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';

const [name] = process.argv.slice(2);
const QUIET_MS = 1_000;
let lastMs = 0;
const server = createServer((_, response) => {
  lastMs = performance.now();
  response.end(name);
}).listen(80, () => console.log('listening'));

process.on('SIGTERM', () => {
  lastMs = performance.now();
  const timer = setInterval(() => {
    if (performance.now() - lastMs < QUIET_MS || !existsSync('/tmp/drained')) return;
    clearInterval(timer);
    server.close(() => process.exit());
  }, 50);
});
