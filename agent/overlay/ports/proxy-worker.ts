/** The proxy thread. It copies the traffic of published ports, so that heavy traffic cannot delay gossip or the API. */
import { parentPort, workerData } from 'node:worker_threads';
import { ProxySlots } from './proxy.ts';
import type { Listener } from './proxy.ts';
import type { ProxyResponse, ProxyRequest } from './proxy-thread.ts';
import { listenTcp } from './tcp-proxy.ts';
import { listenUdp } from './udp-proxy.ts';

const LISTEN = { tcp: listenTcp, udp: listenUdp } as const;
const slots = new ProxySlots(workerData as Uint32Array);
const listeners = new Map<number, Listener>();

async function listen(request: ProxyRequest & { readonly op: 'listen' }): Promise<ProxyResponse> {
  const { id, protocol, at, target } = request;
  try {
    const listener = await LISTEN[protocol](at, target, slots);
    listeners.set(id, listener);
    return { id, port: listener.port };
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException;
    return { id, code, message };
  }
}

function post(response: ProxyResponse): void {
  parentPort?.postMessage(response, []);
}

parentPort?.on('message', (request: ProxyRequest) => {
  if (request.op === 'listen') {
    void listen(request).then(post);
    return;
  }
  void listeners.get(request.listener)?.close();
  listeners.delete(request.listener);
  post({ id: request.id, port: 0 });
});
