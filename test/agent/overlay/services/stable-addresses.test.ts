/** Where a virtual IP leads while containers come and go, and daemons restart. */
import t from 'tap';
import { FORMER_CLIENT } from '../../../../agent/datapath/dataplane/dataplane.ts';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { KnownServices } from '../../../../agent/overlay/services/known-services.ts';
import { NO_HOLDERS } from '../../../../agent/overlay/services/names-file.ts';
import type { VipHolders } from '../../../../agent/overlay/services/names-file.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import { HOLD_MS, StableAddresses } from '../../../../proto/services/stable-addresses.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { NO_ROLE, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';
import { LONE_HOST, addressOf } from './lone-host.ts';

const VNI = 100;

/** Two names with the same first candidate. */
function collidingNames(): [string, string] {
  const names = new Map<string, string>();
  for (let number = 0; ; number++) {
    const name = `app${number}`;
    const other = names.get(addressOf(name));
    if (other !== undefined) return [other, name];
    names.set(addressOf(name), name);
  }
}

const [WEB, TWIN] = collidingNames();

/** One run of a daemon, with the service table that its core would have. */
class Run {
  readonly known: KnownServices;
  readonly rows: ServiceRows;
  readonly formerClients: Set<string>;
  readonly #source = new FakeSource();
  readonly view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, this.#source);
  readonly #table = new Map<
    number,
    { ip: string; client?: string | undefined; members: Map<number, string> }
  >();

  constructor(restored = NO_HOLDERS, servicesMax = 10, formerClients: string[] = []) {
    this.formerClients = new Set(formerClients);
    this.view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
    const apply = (changes: readonly TableChange[]): void => changes.forEach((change) => this.#apply(change));
    this.rows = new ServiceRows({ dataplane: { apply }, firstIndex: 0, servicesMax, backendsMax: 100 });
    const networks = [{ id: 'blue', index: 3, name: 'blue', vni: VNI }];
    this.known = new KnownServices({
      ...LONE_HOST,
      view: this.view,
      networks: () => networks,
      rows: this.rows,
      restored: () => restored,
      formerClients: () => this.formerClients,
    });
    this.known.update();
  }

  /** Starts containers with an alias. A container with a lower number is older. */
  start(alias: string, numbers: readonly number[], { isRoundRobin = false, name = '' } = {}): void {
    for (const number of numbers) {
      const value = encodeEndpoint({
        mobility: 0,
        ips: [`10.0.0.${number}`],
        claims: [{ sinceMs: number, isAssigned: true }],
        flags: 0,
        name: name || `c${number}`,
        aliases: [alias],
        role: { ...NO_ROLE, isRoundRobin },
      });
      this.view.handleChange(0, this.#source.set('b', VNI, TABLE.endpoint, macKey(number), value));
      this.known.update();
    }
  }

  remove(...numbers: readonly number[]): void {
    for (const number of numbers) {
      this.view.handleChange(0, this.#source.unset('b', VNI, TABLE.endpoint, macKey(number)));
      this.known.update();
    }
  }

  /** The numbers of the containers that the name's virtual IP leads to. */
  behind(name: string): number[] {
    const row = [...this.#table.values()].find(({ ip }) => ip === addressOf(name));
    return Array.from(row?.members.values() ?? [], (ip) => Number(ip.split('.')[3])).sort((a, b) => a - b);
  }

  clientsOf(ip: string): (string | undefined)[] {
    return [...this.#table.values()].filter((row) => row.ip === ip).map(({ client }) => client);
  }

  stored(): VipHolders {
    return this.known.namesOf(VNI)!.stored();
  }

  #apply(change: TableChange): void {
    if (change.op === 'service-put')
      this.#table.set(change.service, { ip: change.ip, client: change.client, members: new Map() });
    if (change.op === 'service-del') this.#table.delete(change.service);
    if (change.op === 'backend-put') this.#table.get(change.service)?.members.set(change.backend, change.ip);
    if (change.op === 'backend-del') this.#table.get(change.service)?.members.delete(change.backend);
  }
}

void t.test(
  'a virtual IP works with one backend, after a time with none, and after a restart',
  async (test) => {
    for (const [name, options] of [
      [WEB, {}],
      ['shared', { name: 'shared' }],
    ] as const) {
      const run = new Run();
      run.start(WEB, [1, 2], options);
      run.remove(1, 2);
      test.strictSame(run.behind(name), []);
      const restarted = new Run(run.stored());
      for (const each of [run, restarted]) {
        each.start(WEB, [3], options);
        test.strictSame(each.behind(name), [3], name);
      }
    }
  },
);

void t.test('a name that has never been a service has no virtual IP', async (test) => {
  const run = new Run();
  run.start(WEB, [1]);
  test.strictSame(run.behind(WEB), []);
});

void t.test('a name without containers gives its row to services', async (test) => {
  const run = new Run(NO_HOLDERS, 1);
  run.start('old', [1, 2]);
  run.remove(1, 2);
  run.start(WEB, [4, 5]);
  test.strictSame(run.behind(WEB), [4, 5]);
  test.strictSame(run.rows.refused, { services: 0, backends: 0 });
});

void t.test('a service keeps its virtual IP against another name with the same hash', async (test) => {
  const run = new Run();
  run.start(WEB, [10, 11]);
  run.start(TWIN, [1, 2]);
  test.strictSame(run.behind(WEB), [10, 11], 'although the other has older containers');
  test.strictSame(run.known.resolve(VNI, TWIN, 'subnet'), [addressOf(TWIN, 1)]);
  run.remove(10, 11);
  const restarted = new Run(run.stored());
  restarted.start(TWIN, [1, 2]);
  for (const each of [run, restarted]) {
    test.strictSame(each.behind(WEB), [], 'its clients never reach the other service');
    test.strictSame(each.known.resolve(VNI, TWIN, 'subnet'), [addressOf(TWIN, 1)]);
    each.start(WEB, [12]);
    test.strictSame(each.behind(WEB), [12]);
  }
  run.start(WEB, [13], { isRoundRobin: true });
  test.strictSame([...run.known.namesOf(VNI)!.held.keys()], [TWIN], 'round-robin DNS releases the address');
});

void t.test('the hold ends an hour after the last container', async (test) => {
  const run = new Run();
  const addresses = new StableAddresses(VNI, run.view, [{ name: WEB, addresses: [addressOf(WEB)] }]);
  const situation = { spaces: LONE_HOST.spacesOf(), isTaken: () => false, claims: [], isComplete: true };
  const heldAt = (now: number): string[] => [...addresses.read(now, situation).held.keys()];
  run.start(WEB, [10]);
  test.strictSame([heldAt(0), heldAt(5 * HOLD_MS)], [[WEB], [WEB]]);
  run.remove(10);
  test.strictSame([heldAt(7 * HOLD_MS), heldAt(8 * HOLD_MS - 1)], [[WEB], [WEB]]);
  test.strictSame(heldAt(8 * HOLD_MS), []);
});

void t.test('the virtual IPs of 0.8.0 last as long as a container from that time', async (test) => {
  const run = new Run({ held: [], services: [{ name: 'web', families: [4] }] }, 10, ['10.0.0.50']);
  run.start('web', [1, 2]);
  test.strictSame(run.clientsOf('240.101.97.77'), [FORMER_CLIENT], 'no other container reaches them');
  test.strictSame(run.known.resolve(VNI, 'web', 'also-former'), [addressOf('web')]);
  test.equal(run.known.reverse(VNI, '240.101.97.77'), 'web');
  test.strictSame(run.stored().services, [{ name: 'web', families: [4] }]);

  run.formerClients.clear();
  run.known.update();
  test.strictSame(run.clientsOf('240.101.97.77'), []);
  test.strictSame(run.stored().services, []);
});
