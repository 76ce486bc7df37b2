/**
 * Causes of `explain` that take too long to bring about with real daemons. The packet core's verdict is
 * given.
 */
import t from 'tap';
import type { DryRunOutcome } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { ExplainFeature } from '../../../../agent/inspect/explain/feature.ts';
import type { ExplainOptions } from '../../../../agent/inspect/explain/feature.ts';
import type { ExplainNetwork } from '../../../../agent/inspect/explain/networks.ts';
import type { Explanation } from '../../../../agent/inspect/explain/schemas.ts';
import { attachFix } from '../../../../agent/inspect/explain/attach-fix.ts';
import type { AttachOptions } from '../../../../agent/inspect/explain/attach-fix.ts';
import { differentNetworks, ofDropReason } from '../../../../agent/inspect/explain/causes.ts';
import { configuredId } from '../../../../proto/networks/resolve.ts';
import { obstacleAdvice } from '../../../../agent/overlay/egress-hosts/advice.ts';
import { Destinations } from '../../../../agent/overlay/egress-hosts/destinations.ts';
import { monotonicMs } from '../../../../agent/platform/base/clock.ts';
import { fromHex } from '../../../../proto/bytes.ts';
import { Lag } from '../../../../proto/lag.ts';
import { encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { expectMatch } from '../../../match.ts';
import { makeLate } from '../../../proto/late-host.ts';

const SINCE = '2030-01-01T00:00:00Z';
const NETWORK: ExplainNetwork = {
  id: 'id',
  index: 0,
  name: 'blue',
  vni: 7,
  encrypted: true,
  internal: false,
  routed: true,
  labels: {},
  outbound: [6],
  masquerade: true,
  tap: 'tap0',
  subnets: ['10.1.0.0/16'],
  hostGateways: ['10.1.0.1', 'fd01::1'],
  gateways: ['10.1.0.1'],
};
const OTHER: ExplainNetwork = {
  ...NETWORK,
  id: 'other',
  index: 1,
  name: 'red',
  vni: 8,
  subnets: ['10.2.0.0/16'],
  hostGateways: [],
};
const IN_OTHER = { owner: 'd', mac: 5, ips: ['10.2.0.5'], name: 'cache' };
const ENDPOINTS = [
  { owner: 'a', mac: 2, ips: ['10.1.0.2', 'fd01::2'], name: 'client' },
  { owner: 'b', mac: 3, ips: ['10.1.0.3'], name: 'web' },
];
const NOT_ROUTED: DryRunOutcome = { reason: 'not-routed', verdicts: [], sent: [], written: [] };

/** The announced addresses of the hosts a and b, of which at least one is a stand-in. */
type Routers = readonly [a: string, b: string];

/** Asks host a. Host b has no session with it, and host c has been down for long. */
async function explain(
  from: string,
  to: string,
  outcome = NOT_ROUTED,
  routers?: Routers,
  workers: Readonly<Record<string, readonly string[]>> = {},
  lag = new Lag(),
  listing: Promise<unknown> = Promise.resolve({ rows: [] }),
): Promise<Explanation> {
  const expired = encodeEndpoint({
    mobility: 0,
    flags: 0,
    claims: [{ sinceMs: 0, isAssigned: true }],
    ips: ['10.1.0.4'],
    name: 'shop-db-1',
    aliases: ['db'],
  });
  const options = {
    self: 'a',
    hasHostLink: true,
    hasHairpin: false,
    isInDocker: () => true,
    networks: () => [NETWORK, OTHER],
    egressHosts: {
      destinations: new Destinations({ own: [], hosts: [], shared: [] }),
      routesOf: () => [
        { destination: 'internet', hosts: ['b'], host: 'b', owner: 0 },
        { destination: '::/0', hosts: ['d', 'c'] },
      ],
      adviceOn: (network: typeof NETWORK, host: string) => {
        const networks = {
          hosts: { names: () => ['c', 'd'] },
          definitions: { role: { advice: (command: string) => command } },
        } as never;
        return obstacleAdvice(networks, network, host, host === 'c' ? 'down' : 'not-granted');
      },
    },
    endpoints: { list: () => [] },
    endpointLinks: { listOpen: () => [] },
    interfaces: { troubles: () => [] },
    dataplane: {
      taps: new Map([[0, { name: 'tap0' }]]),
      fdb: () => [],
      hostLink: { routerMac: 1, port: 99 },
      dryRun: () => ({ fromPort: () => outcome }),
    },
    chosen: { named: () => [] },
    services: { of: () => new Map(), nameOf: () => undefined },
    view: {
      endpoints: (vni: number) => (vni === OTHER.vni ? [IN_OTHER] : ENDPOINTS),
      ipOwner: (_: number, ip: string) => ENDPOINTS.find(({ ips }) => ips.includes(ip)),
      vtep: () => routers && { ip: routers[1], port: 4789 },
      peerAt: () => ({ isAcrossRouter: true }),
    },
    state: {
      rights: { networksOf: (host: string) => workers[host] },
      hiddenRecords: () => [{ owner: 'c', key: fromHex('000000000004'), value: expired }],
    },
    swim: {
      self: { name: 'a', addr: { ip: routers?.[0] } },
      members: () => [],
      member: () => undefined,
      lag,
    },
    links: {
      sessions: () => [
        { peer: 'b', lastError: 'no common cluster key' },
        { peer: 'd', ageMs: 0 },
      ],
      echo: { ping: () => true, status: () => [{ peer: 'b', state: 'open' }] },
      relays: { relayOf: () => undefined },
    },
    downHosts: { list: () => [{ name: 'c', addr: '192.0.2.3', since: SINCE }] },
    listings: { services: () => listing },
    dataPort: 4789,
    gossip: {
      onMessages: () => undefined,
      ping: (_host: string, _waitMs: number, onAnswer: () => void) => onAnswer(),
    },
  } as unknown as ExplainOptions;
  const [route] = new ExplainFeature(options).routes;
  return (await route!.handle({ parameters: {}, query: { from, to }, body: undefined })) as Explanation;
}

void t.test('a container of a host whose records have expired', async (test) => {
  const down = {
    arrives: false,
    legs: [{ cause: 'host-down', detail: `shop-db-1 is on c, which is down since ${SINCE}.` }],
  };
  for (const name of ['shop-db-1', 'db', '10.1.0.4'])
    expectMatch(test, await explain('client', name), down, name);
  expectMatch(test, await explain('shop-db-1', 'client'), down);
  test.match(await explain('client', 'nobody').catch((error: unknown) => error), {
    exitCode: 5,
    hint: /^c is down and could not be searched/,
  });
});

void t.test('a similar name does not wait for a host that is silent', async (test) => {
  const running = setInterval(() => undefined, 1_000);
  test.teardown(() => clearInterval(running));
  const never = new Promise(() => undefined);
  await test.rejects(explain('client', 'clent', NOT_ROUTED, undefined, {}, new Lag(), never), {
    exitCode: 5,
    message: /\(did you mean "client"\?\)$/,
  });
});

void t.test('no encrypted session, with the error of the handshake', async (test) => {
  const sent = [{ ip: '192.0.2.2', vni: 7, frame: fromHex('000000000003') }];
  expectMatch(test, await explain('client', '10.1.0.3', { sent, written: [], verdicts: [] }), {
    arrives: false,
    legs: [
      {
        outcome: 'dropped',
        reason: 'no-session',
        detail: /with b: the two hosts have no cluster key in common/,
      },
    ],
  });
});

void t.test('each cause of not-routed has its own message', async (test) => {
  expectMatch(test, (await explain('client', '192.0.2.80')).legs, [{ cause: 'no-outbound-access' }]);
  expectMatch(test, (await explain('client', '224.0.0.9')).legs, [{ cause: 'not-a-host' }]);
});

void t.test('an egress host without a peer index, or one that the core does not have yet', async (test) => {
  for (const reason of ['no-peer', 'not-routed'] as const)
    expectMatch(test, (await explain('client', '2001:db8::7', { ...NOT_ROUTED, reason })).legs, [
      { reason, cause: 'egress-pending', detail: /egress host b yet/, fix: /^Try again/ },
    ]);
});

void t.test('the obstacle of each egress host, also while the core still uses one', async (test) => {
  const sent = [{ ip: '192.0.2.3', vni: 7, frame: fromHex('000000000001') }];
  for (const outcome of [NOT_ROUTED, { sent, written: [], verdicts: [] }])
    expectMatch(test, (await explain('client', 'fd02::7', outcome)).legs, [
      {
        cause: 'no-egress-host',
        detail: 'd may not use the network. c is down.',
        fix: /peers demote d --add-networks/,
      },
    ]);
  expectMatch(test, (await explain('client', 'ff05::1')).legs, [{ cause: 'not-a-host' }]);
});

void t.test('a network of the configuration is encrypted in place too', async (test) => {
  const configured = { ...NETWORK, id: configuredId(NETWORK) };
  test.match(
    ofDropReason('router-unencrypted', configured).fix,
    `networks update ${NETWORK.name} --encrypted`,
  );
});

void t.test('no fix routes a network that cannot be routed, or is cut within its command', async (test) => {
  const fixFor = (more: Partial<ExplainNetwork>): string | undefined => {
    const to = { label: 'cache', network: { ...OTHER, routed: false, ...more } };
    return differentNetworks({ label: 'client', network: NETWORK }, to, 'Attach.')?.fix;
  };
  test.match(fixFor({}), /^Attach\. Or run "overlayd networks update red --opt routed"/);
  for (const more of [{ id: configuredId(OTHER) }, { internal: true }, { name: 'x'.repeat(200) }])
    test.equal(fixFor(more), 'Attach.');
});

void t.test('a pod is not told to join a second network', async (test) => {
  const pod = { network: NETWORK, host: 'a', mac: 2, ips: ['10.1.0.2'], name: 'web', isLost: false };
  const endpoint = { id: 'e', network: NETWORK.id, ips: pod.ips, policy: { names: { pod: {} } } };
  const options = { self: 'a', endpoints: { list: () => [endpoint] }, attachedBy: () => 'cni' };
  test.match(attachFix(options as unknown as AttachOptions, pod, OTHER), /attach the destination to "blue"/);
});

void t.test('the causes at a router', async (test) => {
  const unencrypted = { ...NOT_ROUTED, reason: 'router-unencrypted' } as const;
  expectMatch(test, (await explain('client', '10.1.0.3', unencrypted)).legs, [
    { cause: 'router-unencrypted', fix: /networks update blue --encrypted/ },
  ]);
  const outcome = {
    sent: [{ ip: '127.130.0.2', vni: 7, frame: fromHex('000000000003') }],
    written: [],
    verdicts: [],
  };
  expectMatch(test, (await explain('client', '10.1.0.3', outcome, ['127.130.0.1', '127.130.0.2'])).legs, [
    { cause: 'no-relay' },
  ]);
  expectMatch(test, (await explain('client', '10.1.0.3', outcome, ['198.51.100.1', '127.130.0.2'])).legs, [
    { detail: 'No UDP passes through the router between a and b.', fix: /on a\. If nothing arrives from b/ },
  ]);

  const lag = new Lag();
  makeLate(lag, monotonicMs());
  const { legs } = await explain('client', '10.1.0.3', outcome, ['198.51.100.1', '127.130.0.2'], {}, lag);
  expectMatch(test, legs, [{ cause: 'host-late' }], 'a late host blames no firewall');
});

void t.test('a network that a worker was not given', async (test) => {
  const sent = [{ ip: '192.0.2.4', vni: OTHER.vni, frame: fromHex('000000000005') }];
  const routed = { sent, written: [], verdicts: [] };
  const refused = (detail: RegExp, command: string): object => ({
    arrives: false,
    legs: [{ cause: 'not-granted', detail, fix: `"overlayd peers demote ${command}"` }],
  });
  for (const outcome of [NOT_ROUTED, routed])
    expectMatch(
      test,
      await explain('client', '10.2.0.5', outcome, undefined, { a: ['blue'] }),
      refused(/^a is a worker that may not use network "red"/, 'a --add-networks red'),
    );
  expectMatch(
    test,
    await explain('client', '10.2.0.5', routed, undefined, { d: ['red'] }),
    refused(/^d is .* "blue", so no reply returns/, 'd --add-networks blue'),
  );
  expectMatch(
    test,
    await explain('client', 'web', routed, undefined, { a: [] }),
    refused(/^a is .* "blue"/, 'a --add-networks blue'),
  );
});
