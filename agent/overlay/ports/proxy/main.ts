/**
 * The proxy thread. It copies the traffic of published ports, so that heavy traffic cannot delay gossip or
 * the API.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { ipFamily } from '../../../platform/config/address.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import { LINK_ADDRESSES } from '../../gateway/link-addresses.ts';
import { ClientFilter, NO_CLIENT_RULES } from './client-rules.ts';
import { collectWhenIdle } from './idle-collection.ts';
import { NO_OWN_CLIENT_RULES, OwnClients } from './own-clients.ts';
import { ProxySlots } from './proxy-slots.ts';
import type { ProxyListener } from './proxy.ts';
import type { ProxyResponse, ProxyRequest, RulesMessage } from './proxy-thread.ts';
import { listenTcp } from './tcp-proxy.ts';
import { listenUdp } from './udp-proxy.ts';

const LISTEN = { tcp: listenTcp, udp: listenUdp } as const;
const OTHER_CLIENTS = {
  4: LINK_ADDRESSES[4].otherClients,
  6: `${LINK_ADDRESSES[6].otherClients}%${HOST_LINK}`,
};
const slots = new ProxySlots(workerData as Uint32Array);
const listeners = new Map<number, ProxyListener>();
let filter = new ClientFilter(NO_CLIENT_RULES);
let ownClients = new OwnClients(NO_OWN_CLIENT_RULES);

// With the default pool, datagrams of up to 32 KiB would share memory, which free-buffer.ts cannot free.
Buffer.poolSize = 8_192;
collectWhenIdle(() => slots.used);

async function listen(request: ProxyRequest & { readonly op: 'listen' }): Promise<ProxyResponse> {
  const { id, protocol, at, target } = request;
  try {
    const listener = await LISTEN[protocol](
      at,
      target,
      slots,
      (client, to) => filter.treatmentOf(client, protocol, to) !== 'denied',
      (client, to) =>
        filter.treatmentOf(client, protocol, to) === 'as-outside'
          ? OTHER_CLIENTS[ipFamily(to.ip)]
          : ownClients.sourceFor(client, protocol, to),
    );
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

parentPort?.on('message', (request: ProxyRequest | RulesMessage) => {
  if (request.op === 'rules') {
    filter = new ClientFilter(request.rules);
    for (const listener of listeners.values()) listener.recheck();
    return;
  }
  if (request.op === 'own-clients') {
    ownClients = new OwnClients(request.rules);
    return;
  }
  if (request.op === 'listen') {
    void listen(request).then(post);
    return;
  }
  void listeners.get(request.listener)?.close();
  listeners.delete(request.listener);
  post({ id: request.id, port: 0 });
});
