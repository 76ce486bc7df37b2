/**
 * Collecting a listing from other hosts, through the real exchange: bounded in a large cluster, and honest
 * about gaps.
 */
import { setImmediate as turn } from 'node:timers/promises';
import tap from 'tap';
import { collect, downHosts } from '../../../../agent/inspect/listings/collect.ts';
import type { ListedNetwork, Source } from '../../../../agent/inspect/listings/collect.ts';
import { ListingExchange } from '../../../../agent/inspect/listings/exchange.ts';
import type { CheckRequest, ListingRequest, Row } from '../../../../agent/inspect/listings/schemas.ts';
import type { NetworkUse } from '../../../../agent/overlay/networks/schemas.ts';
import { LISTING, encodeRpc } from '../../../../proto/state/wire/rpc.ts';
import { expectMatch } from '../../../match.ts';
import { recordingLog } from '../../recording-log.ts';

const use = (host: string, more: Partial<NetworkUse> = {}): NetworkUse => ({
  host,
  endpoints: 1,
  names: [],
  attached: false,
  away: false,
  ...more,
});

const closedPorts = ({ ports }: CheckRequest) => ({
  closed: ports.map((each) => ({ ports: each, reason: 'in-use' })),
});

const network = (vni: number, ...uses: NetworkUse[]): ListedNetwork => ({ name: `n${vni}`, vni, uses });

/** The name of a host says how it behaves: `old…`, `down…`, `silent…`, or else it answers. */
function cluster(
  networks: readonly ListedNetwork[],
  rowsOf: (name: string) => Row[] = (name) => [{ network: name }],
) {
  const { log } = recordingLog();
  const requests: string[] = [];
  const asker: ListingExchange = new ListingExchange({
    send: (host, bytes) => {
      const attached = networks.filter(({ uses }) => uses.some((each) => each.host === host));
      new ListingExchange({
        send: (_to, response) => asker.handle(host, response),
        isTrusted: () => true,
        attached: () => attached,
        rows: () => attached.flatMap(({ name }) => rowsOf(name)),
        closedPorts,
        log,
      }).handle('asker', bytes);
    },
    isTrusted: () => true,
    attached: () => [],
    rows: () => [],
    closedPorts,
    log,
  });
  const source: Source<Row> = {
    stateOf: (host) => (host.startsWith('down') ? 'host-down' : 'answers'),
    ask: (host, vnis, timeoutMs) => {
      requests.push(host);
      if (host.startsWith('silent')) return Promise.resolve(undefined);
      return asker.ask(host, { subject: 'containers', names: [], vnis }, timeoutMs);
    },
    read: (rows) => rows as Row[],
  };
  return { source, requests };
}

void tap.test('a network of 5,000 hosts takes one request, and networks share requests', async (t) => {
  const hosts = Array.from({ length: 5_000 }, (_, i) => use(`h${i}`));
  const networks = [
    network(1, ...hosts),
    ...Array.from({ length: 300 }, (_, i) => network(2 + i, use('h0'))),
  ];
  const { source, requests } = cluster(networks);
  const { rows, missing } = await collect(networks, source);
  t.strictSame([new Set(rows.map((row) => row.network)).size, rows.length, missing], [301, 301, []]);
  t.strictSame(requests, ['h0', 'h0']);
});

void tap.test('another host answers in place of one that cannot; otherwise the gap is named', async (t) => {
  const networks = [
    network(1, use('down1'), use('silent1'), use('h1')),
    network(2, use('down1', { endpoints: 3, names: ['web 10.55.0.2'] })),
    network(3, use('silent1')),
    network(4, use('down1')),
    network(5, use('down1', { endpoints: 0 })),
  ];
  const { source, requests } = cluster(networks);
  const { rows, missing } = await collect(networks, source);
  t.strictSame(rows, [{ network: 'n1' }]);
  t.strictSame(requests, ['silent1', 'h1']);
  t.strictSame(
    missing.map(({ network: name, reason }) => `${name} ${reason}`),
    ['n2 host-down', 'n3 no-answer', 'n4 host-down'],
  );
  t.match(missing[0]?.message, /"n2" on down1 \(web 10\.55\.0\.2, and 2 more\) are not listed.*are down/);
  expectMatch(t, downHosts(network(6, use('h1'), use('h2', { away: true }))), [
    { message: /"n6" on h2 are not listed/ },
  ]);
});

void tap.test(
  'a response has a limited size; only a network that exceeds it alone is cut short',
  async (t) => {
    const networks = [1, 2, 3].map((vni) => network(vni, use('h1')));
    const padding = 'x'.repeat(100_000);
    const rowsOf = (name: string): Row[] =>
      Array.from({ length: name === 'n3' ? 60 : 30 }, () => ({ network: name, padding }));
    const { rows, missing } = await collect(networks, cluster(networks, rowsOf).source);
    t.equal(rows.filter((row) => row.network !== 'n3').length, 60);
    expectMatch(t, missing, [{ network: 'n3', reason: 'too-many' }]);
  },
);

void tap.test('malformed requests and rejected hosts get no answer', async (t) => {
  const answered: string[] = [];
  const exchange = new ListingExchange({
    send: (to) => answered.push(to),
    isTrusted: (host) => host !== 'unlisted',
    attached: () => [],
    rows: () => [],
    closedPorts,
    log: recordingLog().log,
  });
  const request: ListingRequest = { subject: 'services', names: [], vnis: [1] };
  const good = encodeRpc(LISTING, { type: 'request', id: 1, text: JSON.stringify(request) });
  for (const text of ['', '{', '{"subject":"keys"}', '{"subject":"mesh-ports","ports":["1-65535"]}'])
    exchange.handle('h1', encodeRpc(LISTING, { type: 'request', id: 1, text }));
  exchange.handle('h1', good.subarray(0, 9));
  exchange.handle('unlisted', good);
  exchange.handle('h2', good);
  await turn();
  t.strictSame(answered, ['h2']);
});
