/**
 * The server and client that tests run in pods, on nodes and in containers: probe-child.js CONTROL-SOCKET
 * OPTIONS-AS-JSON
 *
 * The server answers "NAME CLIENT-ADDRESS" over HTTP and UDP. The test gives orders through a Unix socket,
 * which needs no network. Pods get this file alone, so it imports only Node.js.
 */
import { createSocket } from 'node:dgram';
import type { Socket } from 'node:dgram';
import { lookup, resolve6, resolveSrv } from 'node:dns/promises';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { Agent, createServer, get } from 'node:http';
import type { IncomingMessage, RequestOptions, ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { json, text } from 'node:stream/consumers';

export interface Options {
  readonly name: string;
  /** The server listens on these TCP and UDP ports. */
  readonly ports: readonly number[];
  /** The server listens at these addresses. The default is all IPv4 addresses. */
  readonly addresses?: readonly string[];
  readonly firstRequests?: readonly Request[] | undefined;
}

export interface Request {
  /** An address or a name. */
  readonly to: string;
  readonly port: number;
  readonly protocol?: 'TCP' | 'UDP';
  readonly timeoutMs?: number;
  /** The source address. */
  readonly from?: string;
  /** The size of a UDP request and of its response. */
  readonly bytes?: number;
}

export interface Answer {
  readonly server: string;
  /** The client's address, as the server sees it. */
  readonly client: string;
}

export type Orders = typeof orders;

const TIMEOUT_MS = 2000;
const UDP_REPEAT_MS = 500;
const CHUNK = Buffer.alloc(1 << 20);

const [socketPath = '', optionsText = ''] = process.argv.slice(2);
const options = JSON.parse(optionsText) as Options;
const clients = new Set<string>();
/** The default keepalive probes would end the connection after 11 s of silence, as in two slow restarts. */
const keptConnection = new Agent({ keepAlive: true, keepAliveMsecs: 600_000, maxSockets: 1 });
let isReady = true;

const udpTypeOf = (address: string): 'udp4' | 'udp6' => (address.includes(':') ? 'udp6' : 'udp4');

function greeting(client = ''): string {
  clients.add(client);
  return `${options.name} ${client}`;
}

function answerOf(response: string): Answer {
  const [server = '', client = ''] = response.trim().split(' ');
  return { server, client };
}

function serve({ url = '', socket }: IncomingMessage, response: ServerResponse): void {
  const mebibytes = /^\/mebibytes\/(\d+)$/.exec(url)?.[1];
  if (url === '/ready') response.statusCode = isReady ? 200 : 503;
  else if (mebibytes === undefined) response.write(`${greeting(socket.remoteAddress)}\n`);
  else for (let sent = 0; sent < Number(mebibytes); sent++) response.write(CHUNK);
  response.end();
}

function httpGet(request: RequestOptions): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => get({ family: 4, ...request }, resolve).on('error', reject));
}

async function askUdp({ to, port, from, bytes = 1 }: Request, signal: AbortSignal): Promise<string> {
  const socket = createSocket(udpTypeOf(to)).bind(0, from);
  let timer: NodeJS.Timeout | undefined;
  try {
    await once(socket, 'listening');
    // A connected socket accepts only responses from the address that it has sent to, which a group cannot
    // be.
    const isMulticast = to.startsWith('239.');
    if (!isMulticast) socket.connect(port, to);
    if (!isMulticast) await once(socket, 'connect', { signal });
    const request = Buffer.alloc(bytes);
    const send = (): void => (isMulticast ? socket.send(request, port, to) : socket.send(request));
    timer = setInterval(send, UDP_REPEAT_MS);
    send();
    const [response] = (await once(socket, 'message', { signal })) as [Buffer];
    return response.toString();
  } finally {
    clearInterval(timer);
    socket.close();
  }
}

async function responseTo(request: Request): Promise<string> {
  const { to: host, port, from: localAddress, protocol, timeoutMs = TIMEOUT_MS } = request;
  const signal = AbortSignal.timeout(timeoutMs);
  return protocol === 'UDP'
    ? askUdp(request, signal)
    : httpGet({ host, port, localAddress, signal, agent: false }).then(text);
}

function ask(request: Request): Promise<Answer | undefined> {
  return responseTo(request).then(answerOf, () => undefined);
}

function listen(host: string, port: number): Socket {
  const ipv6Only = host.includes(':');
  createServer({ keepAliveTimeout: 0 }, serve).listen({ port, host, ipv6Only });
  const socket = createSocket({ type: udpTypeOf(host), ipv6Only }).bind(port, host);
  return socket.on('message', (request, { address, port: clientPort }) => {
    socket.send(greeting(address).padEnd(request.length), clientPort, address, () => undefined);
  });
}

const { addresses = ['0.0.0.0'], ports } = options;
const udpServers = addresses.flatMap((host) => ports.map((port) => listen(host, port)));
const firstAnswers = Promise.all((options.firstRequests ?? []).map(ask));

const orders = {
  ask,
  verdictOf: (request: Request): Promise<'answered' | 'refused' | 'silent'> =>
    responseTo(request).then(
      () => 'answered',
      ({ code }: NodeJS.ErrnoException) => (code === 'ECONNREFUSED' ? 'refused' : 'silent'),
    ),
  firstAnswers: (): Promise<(Answer | undefined)[]> => firstAnswers,
  clients: (): string[] => [...clients],
  setReady(value: boolean): void {
    isReady = value;
  },
  joinGroup(group: string): void {
    for (const socket of udpServers) socket.addMembership(group);
  },
  /** Resolves a name as the C library does, with the search list. */
  async addressesOf(name: string): Promise<string[]> {
    const found = await lookup(name, { all: true, family: 4 }).catch(() => []);
    return found.map(({ address }) => address).sort();
  },
  aaaaRecordsOf: (name: string): Promise<string[]> => resolve6(name).catch(() => []),
  page: (request: {
    host: string;
    port: number;
    path: string;
    headers?: Record<string, string>;
  }): Promise<string> => httpGet({ ...request, agent: false }).then(text),
  async srvRecordsOf(name: string): Promise<string[]> {
    const found = await resolveSrv(name).catch(() => []);
    return found.map((record) => `${record.name}:${record.port}`).sort();
  },
  /** Downloads over the connection that the previous call has left open, or else over a new one. */
  async download(request: Request & { mebibytes: number }): Promise<{ bytes: number; sourcePort: number }> {
    const { to: host, port, mebibytes, timeoutMs = TIMEOUT_MS } = request;
    const signal = AbortSignal.timeout(timeoutMs);
    const response = await httpGet({
      host,
      port,
      path: `/mebibytes/${mebibytes}`,
      agent: keptConnection,
      signal,
    });
    const result = { bytes: 0, sourcePort: response.socket.localPort! };
    for await (const chunk of response) result.bytes += (chunk as Buffer).length;
    return result;
  },
  /** Serves an admission webhook that refuses everything, with a message that names its client. */
  serveWebhook({ port, ...tls }: { port: number; key: string; cert: string }): void {
    const review = async (message: IncomingMessage, response: ServerResponse): Promise<void> => {
      const { request, ...kind } = (await json(message)) as { request: { uid: string } };
      const status = { message: greeting(message.socket.remoteAddress) };
      response.setHeader('content-type', 'application/json');
      response.end(JSON.stringify({ ...kind, response: { uid: request.uid, allowed: false, status } }));
    };
    createTlsServer(tls, (...exchange) => void review(...exchange)).listen(port, '0.0.0.0');
  },
};

async function handleOrder(request: IncomingMessage): Promise<object> {
  const { order, argument } = (await json(request)) as { order: keyof Orders; argument: never };
  return { result: await orders[order](argument) };
}

rmSync(socketPath, { force: true });
createServer((request, response) => {
  void handleOrder(request)
    .catch((error: Error) => ({ error: error.message }))
    .then((reply) => response.end(JSON.stringify(reply)));
}).listen({ path: socketPath, backlog: 4096 });
// The first process of a container has no default handler.
process.on('SIGTERM', () => process.exit());
