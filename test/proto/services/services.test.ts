/**
 * Services follow from the endpoint records alone: the same on every host, in whatever order the records
 * came.
 */
import * as fc from 'fast-check';
import t from 'tap';
import { isServing } from '../../../proto/services/backends.ts';
import { NetworkServices } from '../../../proto/services/services.ts';
import type { SharedName } from '../../../proto/services/services.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { NO_ROLE, encodeEndpoint } from '../../../proto/state/values/endpoint.ts';
import type { EndpointValue, Health } from '../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { expectMatch } from '../../match.ts';
import { FakeSource } from '../../proto/view/fake-source.ts';
import { testSeed } from '../../seed.ts';

t.setTimeout(600_000);

const VNI = 100;

/** What a host says of one of its containers. */
interface Said extends Partial<EndpointValue> {
  readonly mac: number;
  readonly owner?: string;
  readonly isGone?: boolean;
}

const container = (mac: number, name: string, more: Partial<Said> = {}): Said => ({
  mac,
  name,
  ips: [`10.0.0.${mac}`],
  claims: [{ sinceMs: mac, isAssigned: true }],
  ...more,
});

/** What another host makes of these records, which come in this order. */
function seen(records: readonly Said[]): ReadonlyMap<string, SharedName> {
  const source = new FakeSource();
  const view = new ForwardingView({ self: 'reader', maxPayload: 1_400 }, source);
  view.setNetworks(0, [{ vni: VNI, network: 0, suppress: true, encrypted: false }]);
  const services = new NetworkServices(VNI, view);
  for (const [i, { mac, owner = 'a', isGone = false, ...value }] of records.entries()) {
    const bytes = encodeEndpoint({ mobility: 0, ips: [], flags: 0, name: '', ...value });
    view.handleChange(0, source.set(owner, VNI, TABLE.endpoint, macKey(mac), bytes, isGone));
    // It may be read at any time.
    if (i % 3 === 1) services.read();
  }
  return services.read();
}

void t.test('containers that share an alias form a service', async (test) => {
  const services = seen([
    container(1, 'shop-web-1', { aliases: ['web'] }),
    container(2, 'shop-web-2', {
      aliases: ['web'],
      owner: 'b',
      ips: ['10.0.0.2', 'fd00::2'],
      claims: [2, 3].map((sinceMs) => ({ sinceMs, isAssigned: true })),
    }),
    container(3, 'db'),
  ]);
  test.strictSame(
    [...services.values()],
    [
      {
        name: 'web',
        mode: 'vip',
        sinceMs: 1,
        backends: [
          { container: 'shop-web-1', host: 'a', state: 'running', addresses: ['10.0.0.1'] },
          { container: 'shop-web-2', host: 'b', state: 'running', addresses: ['10.0.0.2', 'fd00::2'] },
        ],
      },
    ],
  );
});

void t.test('a label makes a single container a service, and can select DNS round robin', async (test) => {
  const role = { ...NO_ROLE, isLabelled: true };
  const labelled = container(1, 'one', { aliases: ['shop', 'web'], role });
  test.strictSame([...seen([labelled]).keys()], ['shop']);
  const dnsrr = { ...labelled, role: { ...role, isRoundRobin: true } };
  expectMatch(test, seen([dnsrr]).get('shop'), { mode: 'dnsrr' });
  test.match(seen([dnsrr, container(2, 'old', { aliases: ['shop'] })]).get('shop'), { mode: 'dnsrr' });
});

void t.test(
  'a container that wants virtual IPs gets them for the aliases before its short ID',
  async (test) => {
    const aliases = ['web', 'shop', '0123456789ab', 'one', 'hostname'];
    const single = container(1, 'one', { aliases, role: { ...NO_ROLE, wantsVip: true } });
    test.strictSame([...seen([single]).keys()], ['web', 'shop']);
  },
);

void t.test('a backend has the health that its host announces, or is gone with its host', async (test) => {
  const states: Health[] = ['running', 'healthy', 'starting', 'unhealthy', 'draining'];
  const records = states.map((health, i) =>
    container(i + 1, `web-${i}`, { aliases: ['web'], role: { ...NO_ROLE, health } }),
  );
  const gone = container(9, 'web-9', { aliases: ['web'], owner: 'b', isGone: true });
  const backends = seen([...records, gone]).get('web')?.backends ?? [];
  test.strictSame(
    backends.map(({ state }) => state),
    [...states, 'gone'],
  );
  test.strictSame(
    backends.filter(isServing).map(({ container: name }) => name),
    ['web-0', 'web-1'],
  );
  test.equal(
    seen([container(1, 'db'), { ...gone, name: 'db' }]).size,
    0,
    'a container that moved is no service',
  );
});

void t.test('all hosts have the same services, in whatever order the records came', async () => {
  const names = fc.constantFrom('web', 'api', 'db', 'cache');
  const record = fc.record({
    mac: fc.integer({ min: 1, max: 12 }),
    name: names,
    aliases: fc.uniqueArray(names, { maxLength: 3 }),
    isGone: fc.boolean(),
    role: fc.record({
      health: fc.constantFrom<Health>('running', 'healthy', 'starting', 'unhealthy', 'draining'),
      isRoundRobin: fc.boolean(),
      isLabelled: fc.boolean(),
      sinceMs: fc.nat({ max: 3 }),
    }),
    sinceMs: fc.nat({ max: 3 }),
  });
  const records = fc.uniqueArray(record, { selector: ({ mac }) => mac, maxLength: 12 }).map((all) =>
    all.map(({ sinceMs, ...said }) =>
      container(said.mac, said.name, {
        ...said,
        owner: `h${said.mac % 3}`,
        claims: [{ sinceMs, isAssigned: true }],
      }),
    ),
  );
  const orders = records.chain((all) =>
    fc.tuple(
      fc.constant(all),
      fc.shuffledSubarray(all, { minLength: all.length }),
      // Of some there was another word before.
      fc.subarray(all).map((some) => some.map((said) => ({ ...said, name: 'other', aliases: [] }))),
    ),
  );
  await fc.assert(
    fc.property(orders, ([all, other, before]) => {
      const sorted = (services: ReadonlyMap<string, SharedName>): string =>
        JSON.stringify([...services.values()].sort((a, b) => (a.name < b.name ? -1 : 1)));
      return sorted(seen(all)) === sorted(seen([...before, ...other]));
    }),
    { seed: testSeed(), numRuns: 500 },
  );
});
