/** The thread that passes on connections and datagrams: however much they carry, gossip and Docker's calls do not wait for them. */
import { parentPort, workerData } from 'node:worker_threads';
import { RelaySlots } from './proxy.ts';
import type { Listener } from './proxy.ts';
import type { Answer, Order } from './proxy-thread.ts';
import { listenTcp } from './tcp-proxy.ts';
import { listenUdp } from './udp-proxy.ts';

const LISTEN = { tcp: listenTcp, udp: listenUdp } as const;
const slots = new RelaySlots(workerData as Uint32Array);
const listeners = new Map<number, Listener>();

async function listen(order: Order & { readonly op: 'listen' }): Promise<Answer> {
  const { id, protocol, at, target } = order;
  try {
    const listener = await LISTEN[protocol](at, target, slots);
    listeners.set(id, listener);
    return { id, port: listener.port };
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException;
    return { id, code, message };
  }
}

function post(answer: Answer): void {
  parentPort?.postMessage(answer, []);
}

parentPort?.on('message', (order: Order) => {
  if (order.op === 'listen') {
    void listen(order).then(post);
    return;
  }
  void listeners.get(order.listener)?.close();
  listeners.delete(order.listener);
  post({ id: order.id, port: 0 });
});
