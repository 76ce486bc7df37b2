/** The endpoint store with real networks, records and files, over a data path that only remembers. */
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';
import tap from 'tap';
import type { Test } from 'tap';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import type { Endpoint } from '../../../../agent/overlay/endpoints/endpoint.ts';
import { DOCKER_FILE, EndpointJournal } from '../../../../agent/overlay/endpoints/endpoint-journal.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { decodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { expectMatch } from '../../../match.ts';
import { WEB, directoryOf, localHost } from '../networks/local-host.ts';
import type { LocalHost } from '../networks/local-host.ts';

const VNI = 100;
const NETNS = '/proc/self/ns/net';
const RECORD = '02420a2b0002 web 10.43.0.2';
const CLAIMING = { ...WEB, claimed: WEB.ips };
const MACVLAN = { ...WEB, link: 'shared' } as const;
const PORT = { protocol: 'tcp', hostPort: 8080, port: 80 } as const;
const REFUSAL = new OverlaydError('OVL_PORT_TAKEN', 'the port is in use');

interface Host extends LocalHost {
  readonly directory: string;
  /** The endpoints that a next run would find. */
  stored(): Endpoint[];
}

async function withBlue(t: Test): Promise<Host> {
  const directory = directoryOf(t);
  const host = await localHost(t, directory);
  await host.networks.create({ name: 'blue', vni: VNI, subnet: '10.43.0.0/16' });
  const stored = (): Endpoint[] => {
    const copy = directoryOf(t);
    copyFileSync(join(directory, DOCKER_FILE), join(copy, DOCKER_FILE));
    const journal = new EndpointJournal(copy);
    journal.close();
    return [...journal.restored];
  };
  return { ...host, directory, stored };
}

/** Everything that an endpoint can leave behind. */
function traces(host: Host): unknown[] {
  const { endpoints, dataplane } = host;
  return [
    ...endpoints.list(),
    ...host.stored(),
    ...dataplane.open.keys(),
    ...host.records(VNI),
    ...host.interests().filter((vni) => vni === VNI),
  ];
}

void tap.test('a creation that fails or is refused leaves nothing, and releases its addresses', async (t) => {
  const host = await withBlue(t);
  const { endpoints, dataplane, released } = host;
  const seen = new Set<string>();
  endpoints.watch(({ before, after }) => void (after ? seen.add(after.id) : seen.delete(before!.id)));

  dataplane.failWith = new OverlaydError('OVL_TAP_BUSY', 'busy');
  await t.rejects(endpoints.create(CLAIMING), { code: 'OVL_TAP_BUSY' });
  t.strictSame([traces(host), [...seen], released.splice(0)], [[], [], WEB.ips]);

  dataplane.failWith = undefined;
  const unwatch = endpoints.watch(({ after }) => (after ? Promise.reject(REFUSAL) : undefined));
  await t.rejects(endpoints.create(CLAIMING), REFUSAL);
  t.strictSame([traces(host), [...seen], released.splice(0)], [[], [], WEB.ips]);
  t.strictSame(dataplane.removed, [WEB.link.tap]);

  unwatch();
  await endpoints.create(CLAIMING);
  t.strictSame([traces(host).length, [...seen], released], [5, [WEB.id], []]);
});

void tap.test(
  'a refused update is undone in the store, the file, the record and the other listeners',
  async (t) => {
    const host = await withBlue(t);
    const { endpoints, state } = host;
    await endpoints.create(WEB);
    const announced = (): unknown[] =>
      [...state.records(VNI, TABLE.endpoint)].flatMap(({ value }) => decodeEndpoint(value).ports ?? []);
    const seen: unknown[] = [];
    endpoints.watch(({ after }) => void seen.push(after?.published));
    const unwatch = endpoints.watch(async ({ before, after }) => {
      if (after?.published === before?.published || after?.published === undefined) return;
      await endpoints.update(WEB.id, { wantedPorts: '8080:80/tcp' });
      throw REFUSAL;
    });
    await t.rejects(endpoints.update(WEB.id, { published: [PORT] }), REFUSAL);
    t.strictSame(seen, [[PORT], [PORT], undefined]);
    for (const { published, wantedPorts } of [...endpoints.list(), ...host.stored()])
      t.strictSame([published, wantedPorts], [undefined, '8080:80/tcp'], 'a concurrent update stays');
    t.strictSame(announced(), []);

    unwatch();
    await endpoints.update(WEB.id, { published: [PORT] });
    expectMatch(t, announced(), [{ hostPort: 8080, port: 80 }]);
  },
);

void tap.test('attach waits for the listeners, and decides gateways, routes and MTU', async (t) => {
  const { endpoints } = await withBlue(t);
  await endpoints.create(WEB);
  const order: string[] = [];
  const unwatch = endpoints.watch(async ({ after }) => {
    await turn();
    order.push(`listener ${after?.netns}`);
  });
  const config = await endpoints.attach(WEB.id, { netns: NETNS });
  t.strictSame(order, [`listener ${NETNS}`]);
  t.strictSame(config, {
    gateways: { 4: '10.43.0.1', 6: undefined },
    routes: [],
    prefixes: [],
    dnsServers: [],
    mtu: 1450,
  });
  for (const gateways of ['not-host', 'none'] as const)
    t.equal((await endpoints.attach(WEB.id, { netns: NETNS, gateways })).gateways[4], undefined, gateways);
  unwatch();

  await endpoints.detach(WEB.id);
  endpoints.watch(({ after }) => (after?.netns === undefined ? undefined : Promise.reject(REFUSAL)));
  await t.rejects(endpoints.attach(WEB.id, { netns: NETNS }), REFUSAL);
  t.strictSame([endpoints.get(WEB.id)?.netns, endpoints.get(WEB.id)?.isDetached], [undefined, true]);
  await t.rejects(endpoints.attach('unknown', { netns: NETNS }), { message: /not known/ });
});

void tap.test(
  'addresses are released after the listeners of a removal, which cannot refuse it',
  async (t) => {
    const host = await withBlue(t);
    const { endpoints, released } = host;
    await endpoints.create(CLAIMING);
    endpoints.watch(() => Promise.reject(REFUSAL));
    const during: unknown[] = [];
    endpoints.watch(async () => {
      await turn();
      during.push(released.length, endpoints.list().length, endpoints.addressHolders().length);
    });
    await endpoints.remove(WEB.id);
    t.strictSame(during, [0, 0, 1]);
    t.strictSame([traces(host), endpoints.addressHolders(), released], [[], [], WEB.ips]);
    t.match(host.lines.at(-1), { level: 'warn', fields: { err: REFUSAL } });
  },
);

void tap.test('after a restart, the first record of each endpoint is complete', async (t) => {
  const first = await withBlue(t);
  await first.endpoints.create(WEB);
  await first.endpoints.attach(WEB.id, { netns: NETNS });
  await first.endpoints.update(WEB.id, { published: [PORT] });
  await first.networks.attach('blue', 'ovd-test-blue');
  const machine = {
    ...MACVLAN,
    id: 'vm',
    mac: '02:00:00:00:00:09',
    ips: ['10.43.0.9'],
    workload: { name: 'vm' },
  };
  await first.endpoints.create(machine);
  first.close();

  const second = await localHost(t, first.directory);
  t.strictSame(second.records(VNI), ['020000000009 vm 10.43.0.9', RECORD]);
  expectMatch(t, second.endpoints.list(), [
    { id: WEB.id, runtime: 'test', netns: NETNS, published: [PORT], isRestored: true },
    { id: 'vm', link: 'shared' },
  ]);
  t.ok(second.endpoints.isOpen(WEB.id));
});

void tap.test('a shared endpoint is announced while the host is attached to its network', async (t) => {
  const host = await withBlue(t);
  const { endpoints, networks } = host;
  await endpoints.create(MACVLAN);
  expectMatch(
    t,
    traces(host),
    [{ link: 'shared' }, { link: 'shared', isRestored: true }],
    'it is in the store and the journal',
  );
  t.equal(traces(host).length, 2, 'it does not attach the host');
  await networks.attach('blue', 'ovd-test-blue');
  t.strictSame(host.records(VNI), [RECORD]);

  await endpoints.create({ ...MACVLAN, id: 'copy', ips: ['10.43.0.9'], workload: { name: 'copy' } });
  await endpoints.remove('copy');
  t.strictSame(host.records(VNI), [RECORD], 'the record returns when another user of the MAC has gone');
  await endpoints.create({ ...MACVLAN, id: 'restarted' });
  await endpoints.remove(MACVLAN.id);
  t.strictSame(host.records(VNI), [RECORD], 'a successor with the same MAC keeps the record');
  await endpoints.remove('restarted', { isPresent: true });
  t.strictSame(host.records(VNI), ['02420a2b0002  10.43.0.2'], 'a machine that stays loses only its name');
  await endpoints.create(MACVLAN);
  await endpoints.remove(MACVLAN.id);
  t.strictSame(host.records(VNI), []);
});
