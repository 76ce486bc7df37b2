/** The record of policy names, and the index that follows it. */
import * as fc from 'fast-check';
import t from 'tap';
import type { PolicyNames } from '../../../proto/policy/declared.ts';
import { NameIndex } from '../../../proto/policy/name-index.ts';
import {
  announcedNames,
  decodeNames,
  encodeNames,
  keysOf,
  podKey,
} from '../../../proto/policy/names-record.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import { encodeEndpoint } from '../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { testSeed } from '../../seed.ts';
import { FakeSource } from '../view/fake-source.ts';

const VNI = 7;
const MAC = 0x02_00_00_00_00_00;

class World {
  readonly source = new FakeSource();
  readonly view = new ForwardingView(
    { self: 'self', maxPayload: 1_450, onAddress: (vni, ip): void => this.index.handleAddress(vni, ip) },
    this.source,
  );
  readonly changed: string[] = [];
  readonly index = new NameIndex(this.source, this.view, (_, key) => this.changed.push(key));
  #nowMs = 1;

  constructor() {
    this.view.setNetworks(0, [{ network: 0, vni: VNI, suppress: true, encrypted: false }]);
    this.index.setNetworks(new Set([VNI]));
  }

  endpoint(host: string, mac: number, ips: readonly string[] | undefined): void {
    const claims = (ips ?? []).map(() => ({ sinceMs: this.#nowMs++, isAssigned: true }));
    this.#put(
      host,
      TABLE.endpoint,
      mac,
      ips && encodeEndpoint({ mobility: 0, ips, claims, flags: 0, name: '' }),
    );
  }

  names(host: string, mac: number, names: PolicyNames | Uint8Array | undefined): void {
    this.#put(
      host,
      TABLE.policyNames,
      mac,
      names instanceof Uint8Array ? names : names && encodeNames(names),
    );
  }

  members(key: string, index = this.index): string[] {
    return Array.from(index.holders(VNI, key), ([ip, { host }]) => `${ip} ${host}`).sort();
  }

  #put(host: string, table: StateChange['table'], mac: number, value: Uint8Array | undefined): void {
    const key = macKey(MAC + mac);
    const change =
      value === undefined
        ? this.source.unset(host, VNI, table, key)
        : this.source.set(host, VNI, table, key, value);
    this.view.handleChange(0, change);
    this.index.handleChange(change);
  }
}

void t.test('the record keeps whole names, and omits those that do not fit', async (test) => {
  const names = announcedNames({
    container: 'Web-1',
    compose: 'host',
    service: 'x'.repeat(129),
    groups: ['a', 'b'],
    pod: ['UID'],
  });
  test.strictSame(names, { pod: ['UID'], container: 'web-1', groups: ['a', 'b'] });
  test.strictSame(decodeNames(encodeNames(names)!), names);
  const long = Array.from({ length: 8 }, (_, i) => `g${i}`.padEnd(128, 'x'));
  const full = announcedNames({ container: 'web', groups: long });
  test.strictSame(full, { container: 'web', groups: long.slice(0, 5) });
  test.ok(encodeNames(full)!.length <= 768);
  test.strictSame(
    decodeNames(Uint8Array.of(2, 99, 1, 97, 4, 1, 98, 0xff)),
    { container: 'b' },
    'later versions may add kinds and bytes',
  );
  test.strictSame(
    keysOf({ container: podKey('uid'), groups: ['uid'] }),
    ['uid'],
    'no container poses as a pod',
  );
});

void t.test('an address has the names that its owner announces, and no others', async (test) => {
  const world = new World();
  world.names('a', 1, { container: 'api-1', service: 'api' });
  world.endpoint('a', 1, ['10.0.0.2', 'fe80::2']);
  test.strictSame(world.members('api'), ['10.0.0.2 a']);
  world.names('b', 1, { container: 'admin' });
  test.strictSame(world.members('admin'), [], 'another host cannot name the endpoint');
  world.endpoint('a', 1, ['10.0.0.2', '10.0.0.100']);
  test.strictSame(world.members('api'), ['10.0.0.100 a', '10.0.0.2 a'], 'a floating address is added');
  world.endpoint('b', 2, ['10.0.0.100']);
  test.strictSame(
    world.members('api'),
    ['10.0.0.2 a'],
    'and loses the name when a container without it takes over',
  );
  world.names('a', 1, Uint8Array.of(3, 1));
  test.strictSame(world.members('api'), [], 'a malformed record names nothing');
});

void t.test('one more container among 5,000 changes only its own sets', async (test) => {
  const world = new World();
  const add = (i: number): void => {
    world.names('a', i, { container: `web-${i}`, service: i % 2 === 0 ? 'even' : 'odd' });
    world.endpoint('a', i, [`10.0.${i >> 8}.${i & 0xff}`]);
  };
  for (let i = 0; i < 5_000; i++) add(i);
  world.changed.length = 0;
  add(5_000);
  world.endpoint('a', 1, ['10.0.0.1']);
  test.strictSame(world.changed, ['even', 'web-5000']);
  test.equal(world.members('even').length, 2_501);
});

void t.test(
  'after any changes, the index equals a new one, and has reported each set that differs',
  async (test) => {
    const KEYS = ['x', 'y', 'z'];
    const step = fc.record({
      host: fc.constantFrom('a', 'b'),
      mac: fc.nat(2),
      isNames: fc.boolean(),
      groups: fc.subarray(KEYS),
      ips: fc.option(fc.subarray(['10.0.0.2', '10.0.0.3', 'fd00::2']), { nil: undefined }),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), (steps) => {
        const world = new World();
        return steps.every(({ host, mac, isNames, groups, ips }) => {
          const before = KEYS.map((key) => world.members(key).join());
          world.changed.length = 0;
          if (isNames) world.names(host, mac, { groups });
          else world.endpoint(host, mac, ips);
          const fresh = new NameIndex(world.source, world.view, () => undefined);
          fresh.setNetworks(new Set([VNI]));
          return KEYS.every((key, i) => {
            const now = world.members(key).join();
            return (
              now === world.members(key, fresh).join() && (now === before[i] || world.changed.includes(key))
            );
          });
        });
      }),
      { seed: testSeed(), numRuns: 300 },
    );
    test.pass();
  },
);
