/** The names feature with endpoints of a runtime other than Docker, and with Docker's order of events. */
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { until } from '../../../../agent/clients/demo/process.ts';
import { Testbed, testbedProblem } from '../../../../agent/clients/demo/testbed.ts';
import type { Endpoint, EndpointChange } from '../../../../agent/overlay/endpoints/endpoint.ts';
import { NamesFeature } from '../../../../agent/overlay/names/feature.ts';
import { NO_DESCRIPTORS } from '../../../../agent/platform/io/tap/descriptor-store.ts';
import { recordingLog } from '../../../agent/recording-log.ts';
import { ANSWER_MS } from '../../support/traffic/answers.ts';
import { netnsPath } from '../../support/overlay/endpoints.ts';
import { missing, rootTest } from '../../support/guard.ts';
import { NO_POLICY } from '../../support/overlay/no-policy.ts';

/** Responds to every UDP query with the address 192.0.2.1, after a response to another question. */
const UPSTREAM = `
const socket = require('node:dgram').createSocket('udp4');
socket.on('message', (query, { address, port }) => {
  const question = query.subarray(12, query.indexOf(0, 12) + 5);
  const [header, record] = ['81800001000100000000', 'c00c000100010000003c0004c0000201'].map((hex) => Buffer.from(hex, 'hex'));
  socket.send(Buffer.concat([query.subarray(0, 2), Buffer.from('818300010000000000000000010001', 'hex')]), port, address);
  socket.send(Buffer.concat([query.subarray(0, 2), header, question, record]), port, address);
}).bind(53, () => console.log('listening'));
`;
const INTERCEPT = '10.42.255.53';
const DOCKER_DNS = { intercept: '127.0.0.11', upstream: '127.0.0.11' };

rootTest('DNS follows the endpoints', testbedProblem()?.message ?? missing(['dig', 'nft']), async (t) => {
  const testbed = new Testbed();
  t.teardown(() => testbed.close());
  const host = testbed.addHost();
  host.ip('tuntap', 'add', 'tap0', 'mode', 'tap');
  const client = host.addContainer();
  const upstream = client.spawn([process.execPath, '-e', UPSTREAM]);
  await until('the upstream resolver listens', 20_000, () => upstream.log() !== '');

  const changes = new Signal<EndpointChange>();
  const names = new NamesFeature({
    endpoints: {
      get: () => undefined,
      list: () => [],
      watch: (listener) => changes.watch((change) => void listener(change)),
    },
    networks: { find: () => ({ name: 'blue' }) },
    policy: NO_POLICY,
    hasOutboundAccess: () => true,
    self: 'h1',
    rights: { isWorker: () => false, mayUseNetwork: () => true },
    services: {
      resolve: (_network, name, access) =>
        name === 'db' ? [access !== 'none' ? '10.0.0.130' : '10.0.0.2'] : undefined,
      isClaimed: () => false,
      reverse: () => undefined,
      endpoints: () => [],
    },
    descriptors: NO_DESCRIPTORS,
    log: recordingLog().log,
  });
  t.teardown(() => names.close().then(() => names.closeLast()));
  let endpoint: Endpoint = {
    id: 'e',
    runtime: 'test',
    network: 'n',
    link: 'shared',
    mac: client.mac,
    ips: [],
    sinceMs: 0,
  };
  const change = async (fields: Partial<Endpoint>): Promise<void> => {
    const before = endpoint;
    endpoint = { ...before, ...fields };
    changes.emit({ before, after: endpoint });
    await until('the resolver is open', 20_000, () => !names.isOpening);
  };
  const dig = async (query: string, address = INTERCEPT): Promise<string> => {
    const options = [`@${address}`, '+short', '+tries=1', `+time=${Math.ceil(ANSWER_MS / 1_000)}`];
    return (await client.exec(['dig', ...options, ...query.split(' ')])).stdout.trim();
  };
  const isIntercepted = async (): Promise<boolean> =>
    (await client.exec(['nft', 'list', 'tables'])).stdout.includes('overlayd-names');

  const netns = netnsPath(client);
  await change({ netns, dns: { intercept: INTERCEPT } });
  for (const transport of ['+notcp', '+tcp']) {
    t.equal(await dig(`db.blue ${transport}`), '10.0.0.2', `an overlay name with ${transport}`);
    t.match(
      await dig(`+noshort +comments www.example ${transport}`),
      'status: REFUSED',
      'no upstream resolver',
    );
  }
  await change({ link: { tap: 'tap9' } });
  t.equal(await dig('db'), '10.0.0.130', 'an endpoint with its own TAP gets virtual IPs');
  await change({ dns: { intercept: INTERCEPT, upstream: client.ipv4 } });
  t.equal(await dig('www.example'), '192.0.2.1', 'other names go to the upstream resolver');
  await change({ netns: undefined });
  t.notOk(await isIntercepted(), 'a detach removes the redirect');

  await change({ netns, dns: DOCKER_DNS });
  t.ok(await isIntercepted(), 'queries are intercepted before Docker describes the container');
  const searchOrder = [{ name: 'shop', overlay: 'blue', endpoint: 'e' }];
  const container = { id: 'c', hasOtherNetworks: false, resolverGeneration: 1, searchOrder };
  await change({ workload: { name: 'web', container } });
  t.equal(await dig('db.shop', DOCKER_DNS.intercept), '10.0.0.130', "Docker's search order applies");
  const rules = async (): Promise<string> =>
    (await client.exec(['nft', '--handle', 'list', 'ruleset'])).stdout;
  const before = await rules();
  await change({ workload: { name: 'web', container: { ...container, resolverGeneration: 2 } } });
  t.equal(await rules(), before, 'the redirect stays in place when Docker restarts');
  await change({ workload: { name: 'web' } });
  t.notOk(await isIntercepted(), 'the redirect is removed when the container stops');

  await change({ netns: `${netns}-missing`, dns: { intercept: INTERCEPT } });
  await until(
    'a failure is reported',
    20_000,
    () => names.findings()[0]?.what.includes('(1 affected)') === true,
  );
});
