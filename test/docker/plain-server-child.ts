/**
 * A web server that does nothing to help an update: it keeps idle connections for ten minutes, and exits at
 * once at SIGTERM. It responds on port 80 with the name in its argument. The query `ms` delays a response,
 * and `bytes` pads it with spaces.
 *
 * It runs in a container that has only Node.js.
 */
import { createServer } from 'node:http';

const [name = ''] = process.argv.slice(2);

createServer({ keepAliveTimeout: 600_000 }, ({ url = '' }, response) => {
  const query = new URLSearchParams(url.split('?')[1]);
  const respond = (): void => void response.end(name.padEnd(Number(query.get('bytes'))));
  if (query.has('ms')) setTimeout(respond, Number(query.get('ms')));
  else respond();
}).listen(80, () => console.log('listening'));

// The first process of a container has no default action for the signal.
process.on('SIGTERM', () => process.exit());
