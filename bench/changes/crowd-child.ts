/** The process of the simulated members. Arguments: the daemon's name and address, and their number. */
import { ready } from '../../agent/platform/crypto/ed25519.ts';
import { Crowd } from './crowd.ts';
import type { Request } from './interface.ts';

const [name = '', ip = '', size] = process.argv.slice(2);
const opening = ready.then(() => new Crowd({ name, ip }, Number(size)));

async function handle(request: Request): Promise<void> {
  const crowd = await opening;
  if (request.type === 'found') await crowd.found();
  else if (request.type === 'converge') await crowd.converge();
  else if (request.type === 'begin') await crowd.begin();
  else if (request.type === 'prepare') await crowd.prepare(request.kind, request.count);
  else await crowd.play(request.kind, request.count);
  process.send!(crowd.status());
}

process.on('message', (request: Request) => void handle(request));
