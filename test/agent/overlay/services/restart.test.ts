/** Names, virtual IPs and mesh ports while this host or the host of a backend restarts. */
import t from 'tap';
import { meshPorts } from '../../../../agent/overlay/ports/mesh-ports.ts';
import { KnownServices } from '../../../../agent/overlay/services/known-services.ts';
import { NamesFile } from '../../../../agent/overlay/services/names-file.ts';
import { NO_HOLDERS } from '../../../../agent/overlay/services/names-file.ts';
import type { StoredNetwork } from '../../../../agent/overlay/services/names-file.ts';
import { RestoredView } from '../../../../agent/overlay/services/restored-view.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { DEAD_HOLD_MS } from '../../../../proto/state/replica/options.ts';
import { NO_ROLE, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { expectMatch } from '../../../match.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';
import { recordingLog } from '../../recording-log.ts';
import { LONE_HOST, addressOf } from './lone-host.ts';

const VNI = 100;
const WEB = addressOf('web');

/** Host `a`, with what its last run has stored. */
class Run {
  readonly ops: string[] = [];
  /** The addresses of the backends that were last installed as spares. */
  readonly spares = new Set<string>();
  /** Hosts that membership reports as alive, and hosts whose records have arrived. */
  readonly alive = new Set<string>();
  readonly arrived = new Set<string>();
  readonly #source = new FakeSource();
  readonly #view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, this.#source);
  readonly #restored: RestoredView;
  readonly #known: KnownServices;

  constructor(restored: readonly StoredNetwork[] = []) {
    this.#view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
    this.#restored = new RestoredView(0, {
      self: 'a',
      view: this.#view,
      restored,
      hasRecordsOf: (_vni, owner) => this.arrived.has(owner),
      isAlive: (host) => this.alive.has(host),
    });
    const apply = (changes: readonly TableChange[]): void => {
      for (const change of changes) {
        this.ops.push(change.op);
        if (change.op !== 'backend-put') continue;
        if (change.isSpare === true) this.spares.add(change.ip);
        else this.spares.delete(change.ip);
      }
    };
    this.#known = new KnownServices({
      ...LONE_HOST,
      view: this.#restored,
      networks: () => [{ id: 'blue', index: 3, name: 'blue', vni: VNI }],
      rows: new ServiceRows({ dataplane: { apply }, firstIndex: 0, servicesMax: 10, backendsMax: 100 }),
      restored: () => restored[0] ?? NO_HOLDERS,
    });
    this.#known.update();
  }

  get isAwaitingRecords(): boolean {
    return this.#restored.isAwaitingRecords;
  }

  /** Receives the record of a backend of `web`. */
  receive(
    owner: string,
    number: number,
    { isLabelled = false, prefersSameHost = false, held = false, name = `c${number}` } = {},
  ): void {
    const value = encodeEndpoint({
      mobility: 0,
      ips: [`10.0.0.${number}`],
      claims: [{ sinceMs: number, isAssigned: true }],
      flags: 0,
      name,
      aliases: ['web'],
      role: { ...NO_ROLE, isLabelled, ...(prefersSameHost && { prefersSameHost }) },
    });
    this.#view.handleChange(0, this.#source.set(owner, VNI, TABLE.endpoint, macKey(number), value, held));
    this.#known.update();
  }

  withdraw(owner: string, number: number): void {
    this.#view.handleChange(0, this.#source.unset(owner, VNI, TABLE.endpoint, macKey(number)));
    this.#known.update();
  }

  update(now: number): void {
    if (this.#restored.update(now)) this.#known.update();
  }

  resolve(name: string): readonly string[] | undefined {
    return this.#known.resolve(VNI, name, 'subnet');
  }

  stored(): StoredNetwork[] {
    return [{ vni: VNI, endpoints: [...this.#restored.winners(VNI)], ...this.#known.namesOf(VNI)!.stored() }];
  }
}

function storedWith(...owners: string[]): StoredNetwork[] {
  const run = new Run();
  owners.forEach((owner, index) => run.receive(owner, index + 1));
  return run.stored();
}

void t.test(
  'a restarted host knows the names and backends of other hosts until their records arrive',
  async (test) => {
    const run = new Run(storedWith('b', 'b', 'b', 'c'));
    test.strictSame(run.resolve('c1'), ['10.0.0.1']);
    test.strictSame(run.resolve('web'), [WEB]);
    test.equal(
      run.ops.filter((op) => op === 'backend-put').length,
      4,
      'so the core refuses no new connection',
    );

    // Meanwhile c2 was recreated with another address, and c3 was removed.
    run.receive('b', 1);
    run.receive('b', 9, { name: 'c2' });
    test.strictSame(run.resolve('c1'), ['10.0.0.1'], 'a record replaces the restored endpoint');
    test.strictSame(run.resolve('c2'), ['10.0.0.9']);
    run.alive.add('b');
    run.arrived.add('b');
    for (const now of [1_000, 2_000]) run.update(now);
    test.equal(run.resolve('c3'), undefined);

    run.update(10_000);
    test.strictSame(
      run.resolve('c4'),
      ['10.0.0.4'],
      'the containers of a host that is down keep their names',
    );
    test.strictSame(run.resolve('tasks.web'), ['10.0.0.1', '10.0.0.9'], 'but get no new connections');
    run.update(DEAD_HOLD_MS);
    test.equal(run.resolve('c4'), undefined, 'for as long as its records would be held');
  },
);

void t.test('a virtual IP with one backend left survives a restart', async (test) => {
  const before = new Run();
  before.receive('b', 1);
  before.receive('b', 2);
  before.withdraw('b', 2);
  test.strictSame(new Run(before.stored()).ops, ['service-put', 'backend-put']);
});

void t.test(
  'a labelled service keeps its virtual IP while the host of its only backend is down',
  async (test) => {
    const run = new Run();
    run.receive('b', 1, { isLabelled: true });
    run.receive('b', 1, { isLabelled: true, held: true });
    test.strictSame(run.ops, ['service-put', 'backend-put'], 'new connections wait for the backend');
    test.strictSame(run.resolve('web'), [WEB]);
  },
);

void t.test('a run awaits the records of the hosts that had containers', async (test) => {
  const run = new Run(storedWith('b', 'c'));
  run.arrived.add('b');
  test.ok(run.isAwaitingRecords);
  run.arrived.add('c');
  test.notOk(run.isAwaitingRecords);
});

void t.test(
  'a container on a host that is down does not displace the new owner of its address',
  async (test) => {
    const ports = [{ protocol: 6, hostPort: 8080, port: 80, count: 1 }];
    const endpoints = [true, false].map((isServing) => ({ ips: ['10.0.0.1'], names: [], ports, isServing }));
    const network = {
      ids: new Set(['blue']),
      hasOption: true,
      name: 'blue',
      index: 1,
      subnets: ['10.1.0.0/16'],
      services: [],
    };
    const members = meshPorts([{ ...network, endpoints }]).get('8080/tcp')?.backends;
    expectMatch(test, [...(members?.values() ?? [])], [{ isServing: true }]);
  },
);

void t.test('the file is valid until the host reboots', async (test) => {
  const directory = test.testdir();
  const { log } = recordingLog();
  const stored = storedWith('b', 'c');
  new NamesFile(directory, log, 'first boot').write(stored);
  test.same(new NamesFile(directory, log, 'first boot').restored, stored);
  test.strictSame(new NamesFile(directory, log, 'second boot').restored, []);
});

void t.test("another host's backend sets the preference, also while its record is awaited", async (test) => {
  const before = new Run();
  before.receive('a', 1);
  before.receive('b', 2);
  test.strictSame([...before.spares], []);
  before.receive('c', 3, { prefersSameHost: true });
  test.strictSame([...before.spares], ['10.0.0.2', '10.0.0.3']);

  const directory = test.testdir();
  const { log } = recordingLog();
  new NamesFile(directory, log).write(before.stored());
  const run = new Run(new NamesFile(directory, log).restored);
  run.receive('a', 1);
  test.strictSame([...run.spares], ['10.0.0.2', '10.0.0.3']);

  run.receive('c', 3);
  test.strictSame([...run.spares], [], 'the record replaces the restored preference');
});
