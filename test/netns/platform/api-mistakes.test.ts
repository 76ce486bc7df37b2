/** A caller's mistake gets a 4xx status on every route of the admin API, so that no program retries it. */
import type { Test } from 'tap';
import tap from 'tap';
import { Client } from 'undici';
import { z } from 'zod';
import type { RouteSpec } from '../../../agent/platform/api/route.ts';
import { ROUTE_SPECS } from '../../../agent/run/routes.ts';
import { networksApi } from '../../../agent/overlay/networks/commands/api.ts';
import { attachmentsApi } from '../../../agent/runtimes/attachments/api.ts';
import { AttachClient, PORT, addNamespace, ipOf, startHost } from '../support/runtimes/attached.ts';
import { testbedFor } from '../support/cluster.ts';
import { netnsTest } from '../support/guard.ts';
import { IS_SOAK } from '../../soak.ts';

tap.setTimeout(600_000);

const TEXTS = [
  '',
  'nope',
  'blue',
  'web',
  'h1',
  'lo',
  'all',
  'a/b\0\u202e',
  'x'.repeat(250),
  '10.88.0.1',
  '10.88.0.0/16',
  'fd00::/200',
  '-1',
];
const NESTED_TEXTS = TEXTS.filter((_, index) => IS_SOAK || index % 3 === 1);
const NUMBERS = [-1, 0, 1, 0.5, 70_000, 2 ** 40];
/** Each field gets each of these. The schema of its route refuses most of them. */
const VALUES: unknown[] = [
  null,
  true,
  {},
  [],
  ...TEXTS,
  ...NUMBERS,
  ...NESTED_TEXTS.map((text) => [text]),
  ...NESTED_TEXTS.map((text) => ({ [text]: text })),
];
/** A successful call of these would end the test's cluster, so they get only invalid requests. */
const FINAL_ROUTES = ['POST /v1/leave', 'DELETE /v1/cluster', 'POST /v1/cluster'];

interface Request {
  readonly path: string;
  readonly body?: unknown;
}

/** Requests that the schemas accept, by route. A mistake is one changed field. */
function bodiesFor(netns: string): Readonly<Record<string, object>> {
  return {
    '/v1/attachments': { runtime: 'test', network: 'blue', container: 'new', interface: 'eth0', netns },
    '/v1/cluster/join': { token: 'ovd1.A' },
    '/v1/draining/connections': { containers: ['web'], resets: false },
    '/v1/identities/forget': { name: 'nope' },
    '/v1/keyring/add': { key: 'AAAA' },
    '/v1/networks': { name: 'green' },
    '/v1/definitions': { network: { name: 'yellow' } },
    '/v1/previews/create': { network: { name: 'green' } },
    '/v1/previews/publish/:name': { ports: [PORT] },
    '/v1/reclaim': { host: 'nope' },
    '/v1/removals': { name: 'nope' },
    '/v1/revoke': { node: 'nope' },
    '/v1/services/:name/join': { address: '10.88.9.9' },
    '/v1/services/:name/leave': { address: '10.88.9.9' },
    '/v1/services/:name/publish': { ports: [PORT] },
    '/v1/services/:name/unpublish': { ports: [PORT] },
  };
}

function* mistakesOf(spec: RouteSpec, valid: object = {}): Generator<Request> {
  const pathWith = (text: string): string => spec.path.replaceAll(/:\w+/g, encodeURIComponent(text));
  const body = spec.body && valid;
  yield { path: `${pathWith('nope')}?nope=1`, body };
  if (FINAL_ROUTES.includes(`${spec.method} ${spec.path}`)) return;
  for (const text of spec.parameters === undefined ? [] : TEXTS) yield { path: pathWith(text), body };
  const path = pathWith(spec.path.includes('services') ? 'web' : 'blue');
  const validQuery = Object.entries({ from: 'web', to: 'web', watcher: 'test' }).filter(
    ([name]) => spec.query?.[name],
  );
  for (const name of Object.keys(spec.query ?? {}))
    for (const text of TEXTS) {
      const query = new URLSearchParams({ ...Object.fromEntries(validQuery), [name]: text });
      yield { path: `${spec.method === 'DELETE' ? pathWith('nope') : path}?${query.toString()}` };
    }
  if (spec.body === undefined) return;
  for (const whole of [undefined, null, [], 'text', valid]) yield { path, body: whole };
  for (const field of Object.keys(z.toJSONSchema(spec.body, { io: 'input' }).properties ?? {}))
    // With `force`, a request would disconnect the test's container.
    for (const value of field === 'force' ? TEXTS : VALUES)
      yield { path, body: { ...valid, [field]: value } };
}

async function send(client: Client, method: string, { path, body }: Request): Promise<string> {
  const content =
    body === undefined ? {} : { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } };
  const response = await client.request({ method, path, ...content });
  return `${response.statusCode} ${await response.body.text()}`;
}

async function checkRoutes(
  t: Test,
  client: Client,
  netns: string,
  specs: readonly RouteSpec[],
): Promise<void> {
  for (const spec of specs) {
    const failures = new Set<string>();
    for (const request of mistakesOf(spec, bodiesFor(netns)[spec.path])) {
      const response = await send(client, spec.method, request);
      if (!/^[24]/.test(response)) failures.add(`${JSON.stringify(request)}: ${response}`);
      // The next request would otherwise be refused only because of what this one has created.
      if ((spec === networksApi.create || spec === attachmentsApi.add) && response.startsWith('2')) {
        const { id, name } = JSON.parse(response.slice('200 '.length)) as { id: string; name: string };
        // Creating the test's own network again succeeds, and changes nothing.
        if (spec === networksApi.create && name === 'blue') continue;
        t.match(await send(client, 'DELETE', { path: `${spec.path}/${id}` }), /^200 /);
      }
    }
    t.strictSame([...failures], [], `${spec.method} ${spec.path}`);
  }
}

for (const cluster of ['an open', 'a closed'])
  netnsTest(`mistakes in ${cluster} cluster`, ['iptables', 'sysctl', 'unshare'], async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const host = testbed.addHost();
    const daemon = await startHost(host, cluster === 'a closed' ? { open: false, args: ['--init'] } : {});
    daemons.push(daemon);
    await daemon.ready();
    const api = new AttachClient(daemon.socket);
    const client = new Client('http://localhost', { socketPath: daemon.socket });
    t.teardown(() => client.destroy());
    await api.ask(networksApi.create, { body: { name: 'blue', subnets: ['10.88.0.0/16'] } });
    const web = await api.attach(addNamespace(host, 'web'), { ports: [PORT] });
    const netns = `/run/netns/${addNamespace(host, 'new').namespace}`;

    const mistakes: [object, RegExp][] = [
      [{ ips: [ipOf(web)] }, /^409 .*OVL_ADDRESS_TAKEN/],
      [{ ips: ['fd00::9'] }, /^409 .*OVL_NETWORK_WITHOUT_SUBNET/],
      [{ mac: web.mac }, /^409 .*OVL_ENDPOINT_EXISTS/],
      [{ ports: [PORT] }, /^409 .*OVL_PORT_TAKEN/],
      [{ ports: [{ ...PORT, hostIp: '10.77.0.99' }] }, /^409 .*OVL_PORT_REFUSED/],
      [{ interface: 'all' }, /^400 /],
      [{ interface: 'default' }, /^400 /],
    ];
    for (const [fields, expected] of mistakes) {
      const body = { ...bodiesFor(netns)['/v1/attachments'], ...fields };
      t.match(await send(client, 'POST', { path: '/v1/attachments', body }), expected);
    }
    // Networks and attachments work the same in both kinds of cluster.
    const isChecked = ({ path }: RouteSpec): boolean =>
      cluster === 'an open' || !/^\/v1\/(networks|attachments)/.test(path);
    await checkRoutes(t, client, netns, ROUTE_SPECS.filter(isChecked));
    t.ok((await daemon.status()).ready);
  });
