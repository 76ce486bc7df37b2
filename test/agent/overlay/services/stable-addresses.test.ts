/** Where a virtual IP leads while containers come and go, and daemons restart. */
import t from 'tap';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { KnownServices } from '../../../../agent/overlay/services/known-services.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import { serviceAddress } from '../../../../proto/services/address.ts';
import { HOLD_MS, StableAddresses } from '../../../../proto/services/stable-addresses.ts';
import type { ServiceName } from '../../../../proto/services/stable-addresses.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { NO_ROLE, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';

const VNI = 100;
const addressOf = (name: string): string => serviceAddress(VNI, 4, name);

/** Two names with the same virtual IP. */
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
  readonly #source = new FakeSource();
  readonly view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, this.#source);
  readonly #table = new Map<number, { ip: string; members: Map<number, string> }>();

  constructor(restored: readonly ServiceName[] = [], servicesMax = 10) {
    this.view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
    const apply = (changes: readonly TableChange[]): void => changes.forEach((change) => this.#apply(change));
    this.rows = new ServiceRows({ dataplane: { apply }, firstIndex: 0, servicesMax, backendsMax: 100 });
    const networks = [{ index: 3, name: 'blue', vni: VNI, encrypted: false }];
    this.known = new KnownServices({
      self: 'a',
      view: this.view,
      networks: () => networks,
      rows: this.rows,
      restored: () => restored,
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

  #apply(change: TableChange): void {
    if (change.op === 'service-put') this.#table.set(change.service, { ip: change.ip, members: new Map() });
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
      const restarted = new Run(run.known.vipHolders(VNI));
      for (const each of [run, restarted]) {
        each.start(WEB, [3], options);
        test.strictSame(each.behind(name), [3], name);
      }
    }
  },
);

void t.test('it also works on a host that has never seen two backends', async (test) => {
  const run = new Run();
  run.start(WEB, [1]);
  test.strictSame(run.behind(WEB), [1]);
  test.strictSame([...run.known.of(VNI).keys()], [], 'the alias is not listed as a service');
  run.start(TWIN, [2]);
  test.strictSame(run.behind(WEB), [], 'unless the address could mean either of two names');
  run.start('0123456789ab', [3]);
  test.strictSame(run.behind('0123456789ab'), [], 'short container IDs take no room');
});

void t.test('aliases of one container give their room to services', async (test) => {
  const run = new Run([], 2);
  for (const number of [1, 2, 3]) run.start(`alias${number}`, [number]);
  run.start(WEB, [4, 5]);
  test.strictSame([run.behind(WEB), run.behind('alias1'), run.behind('alias2')], [[4, 5], [1], []]);
  test.match(run.rows.refused, { services: 0, backends: 0 });
});

void t.test('a service keeps its virtual IP against another name with the same one', async (test) => {
  const run = new Run();
  run.start(WEB, [10, 11]);
  run.start(TWIN, [1, 2]);
  test.strictSame(run.behind(WEB), [10, 11], 'although the other has older containers');
  test.strictSame(run.known.resolve(VNI, TWIN, VNI), ['10.0.0.1', '10.0.0.2']);
  run.remove(10, 11);
  const restarted = new Run(run.known.vipHolders(VNI));
  restarted.start(TWIN, [1, 2]);
  for (const each of [run, restarted]) {
    test.strictSame(each.behind(WEB), [], 'its clients never reach the other service');
    each.start(WEB, [12]);
    test.strictSame(each.behind(WEB), [12]);
  }
  run.start(WEB, [13], { isRoundRobin: true });
  test.strictSame(run.behind(TWIN), [1, 2], 'round-robin DNS releases the address');
});

void t.test('the hold ends an hour after the last container', async (test) => {
  const run = new Run();
  const addresses = new StableAddresses(VNI, run.view, [{ name: WEB, families: [4] }]);
  const twinAt = (now: number): readonly string[] | undefined =>
    addresses.read(now).services.get(TWIN)?.addresses;
  run.start(WEB, [10]);
  run.start(TWIN, [1, 2]);
  test.strictSame([twinAt(0), twinAt(5 * HOLD_MS)], [[], []]);
  run.remove(10);
  test.strictSame([twinAt(7 * HOLD_MS), twinAt(8 * HOLD_MS - 1)], [[], []]);
  test.strictSame(twinAt(8 * HOLD_MS), [addressOf(TWIN)]);
  test.strictSame(addresses.held(), [{ name: TWIN, families: [4] }]);
});
