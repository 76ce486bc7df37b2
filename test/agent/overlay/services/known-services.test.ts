/** What names give to whom, and what the core is told. */
import t from 'tap';
import { KnownServices } from '../../../../agent/overlay/services/known-services.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import { CommandRing } from '../../../../agent/datapath/dataplane/supervisor/commands.ts';
import { encodeRow } from '../../../../agent/datapath/dataplane/supervisor/rows.ts';
import { loadCore } from '../../../../agent/datapath/dataplane/shared/core.ts';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { EventRing } from '../../../../agent/datapath/dataplane/supervisor/events.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { NO_ROLE, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import type { ServiceRole } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';
import { LONE_HOST, addressOf } from './lone-host.ts';

const VNI = 100;
const WEB = addressOf('web');

interface Scene {
  readonly known: KnownServices;
  /** A container of another host with the alias `web`; undefined: it is gone. */
  readonly say: (last: number, role?: Partial<ServiceRole>, isGone?: boolean) => void;
  readonly remove: (last: number) => void;
  /** Operations since the last call. */
  readonly reported: () => string[];
}

function scene(servicesMax = 10): Scene {
  const source = new FakeSource();
  const view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, source);
  view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
  let ops: string[] = [];
  const apply = (changes: readonly TableChange[]): void => {
    ops.push(...changes.map(({ op }) => op));
  };
  const rows = new ServiceRows({ dataplane: { apply }, firstIndex: 0, servicesMax, backendsMax: 100 });
  const networks = [{ id: 'blue', index: 3, name: 'blue', vni: VNI }];
  const known = new KnownServices({ ...LONE_HOST, view, networks: () => networks, rows });
  return {
    known,
    say(last, role = {}, isGone = false) {
      const value = {
        mobility: 0,
        ips: [`10.0.0.${last}`],
        claims: [{ sinceMs: last, isAssigned: true }],
        flags: 0,
        name: `c${last}`,
        aliases: ['web'],
        role: { ...NO_ROLE, ...role },
      };
      view.handleChange(0, source.set('b', VNI, TABLE.endpoint, macKey(last), encodeEndpoint(value), isGone));
      known.update();
    },
    remove(last) {
      view.handleChange(0, source.unset('b', VNI, TABLE.endpoint, macKey(last)));
      known.update();
    },
    reported() {
      const last = ops;
      ops = [];
      return last;
    },
  };
}

void t.test('a name of one gives its address, a name of several that of the service', async (test) => {
  const { known, say, remove, reported } = scene();
  say(1);
  test.strictSame(known.resolve(VNI, 'web', 'subnet'), ['10.0.0.1']);
  test.strictSame(reported(), [], 'a name that has never been a service has no virtual IP');
  say(2);
  test.strictSame(known.resolve(VNI, 'web', 'subnet'), [WEB]);
  test.strictSame(known.resolve(VNI, 'c2', 'subnet'), ['10.0.0.2']);
  test.strictSame(known.resolve(VNI, 'tasks.web', 'subnet'), ['10.0.0.1', '10.0.0.2']);
  test.equal(known.resolve(VNI, 'tasks.nobody', 'subnet'), undefined);
  test.strictSame(reported(), ['service-put', 'backend-put', 'backend-put']);

  remove(1);
  test.strictSame(known.resolve(VNI, 'web', 'subnet'), ['10.0.0.2']);
  test.strictSame(reported(), ['backend-del'], 'who is connected to the service stays so');
  say(3);
  test.strictSame(reported(), ['backend-put']);
  remove(2);
  remove(3);
  test.strictSame(reported(), ['backend-del', 'backend-del'], 'the row stays, and refuses clients');
});

void t.test('where the service cannot be reached, its name gives those who serve', async (test) => {
  const { known, say } = scene();
  say(1, { health: 'unhealthy' });
  say(2, { health: 'healthy' });
  say(3, { health: 'draining' });
  say(4);
  say(5, {}, true);
  test.strictSame(known.resolve(VNI, 'web', 'none'), ['10.0.0.2', '10.0.0.4']);
  test.strictSame(known.resolve(VNI, 'web', 'subnet'), [WEB]);
  say(2, { health: 'starting' });
  say(4, { health: 'draining' });
  test.strictSame(known.resolve(VNI, 'web', 'none')?.length, 4, 'if none does, whoever is there');
  say(4, { isRoundRobin: true });
  test.strictSame(known.resolve(VNI, 'web', 'subnet'), ['10.0.0.4'], 'by the wish of its label');
  const full = scene(0);
  full.say(1);
  full.say(2);
  test.strictSame(full.known.resolve(VNI, 'web', 'subnet'), ['10.0.0.1', '10.0.0.2'], 'no room for it');
});

void t.test('a backend gets the addresses of the containers of its own service', async (test) => {
  const { known, say } = scene();
  const askedBy = (last: number): string | undefined =>
    known
      .resolve(VNI, 'web', 'subnet', [`10.0.0.${last}`])
      ?.join(' ')
      .replaceAll('10.0.0.', '');
  say(1, { health: 'starting' });
  say(2, { health: 'starting' });
  test.equal(askedBy(2), '2 1', 'before any health check');
  test.equal(askedBy(9), '9 1 2', 'and before its own record is known');
  say(2, { health: 'healthy' });
  test.equal(askedBy(2), '2 1', 'the first healthy one still finds the others');
  say(3, { health: 'healthy' });
  say(4, { health: 'draining' });
  say(5, {}, true);
  say(6, { health: 'starting' });
  test.equal(askedBy(3), '3 2', 'a serving one avoids those that an update replaces');
  test.equal(askedBy(6), '6 1 2 3');
  test.equal(askedBy(4), '4 1 2 3 6');
  test.strictSame(known.resolve(VNI, 'web', 'subnet'), [WEB], 'other clients get the virtual IP');
});

void t.test('a thousand services and ten thousand backends, in a real core', async (test) => {
  const core = loadCore({ seed: 1 });
  const events = new EventRing(core);
  const failed: string[] = [];
  const source = new FakeSource();
  const view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, source);
  view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
  let changes = 0;
  const apply = (all: readonly TableChange[]): void => {
    changes += all.length;
    const ring = new CommandRing(core, () => core.exports.runCommands(1_000));
    for (const change of all) {
      ring.push([encodeRow(change)]);
      for (const event of events.drain()) if (event.type === 'command-failed') failed.push(event.op);
    }
  };
  apply([{ op: 'network-put', network: 3, vni: VNI, suppress: true, encrypted: false }]);
  changes = 0;
  const dataplane = { apply };
  const rows = new ServiceRows({ dataplane, firstIndex: 0, servicesMax: 8_192, backendsMax: 32_768 });
  const networks = [{ id: 'blue', index: 3, name: 'blue', vni: VNI }];
  const known = new KnownServices({ ...LONE_HOST, view, networks: () => networks, rows });
  const say = (i: number, health: 'running' | 'draining' = 'running'): void => {
    const value = {
      mobility: 0,
      ips: [`10.0.${i >> 8}.${i & 255}`],
      claims: [{ sinceMs: i + 1, isAssigned: true }],
      flags: 0,
      name: `s${i % 1_000}-${i}`,
      aliases: [`s${i % 1_000}`],
      role: { ...NO_ROLE, health },
    };
    view.handleChange(0, source.set('b', VNI, TABLE.endpoint, macKey(i), encodeEndpoint(value)));
  };
  for (let i = 0; i < 10_000; i++) say(i);
  known.update();
  test.equal(new Set([...known.of(VNI).values()].flatMap(({ addresses }) => addresses)).size, 1_000);
  test.equal(changes, 11 * 1_000);
  changes = 0;
  say(1, 'draining');
  const began = performance.now();
  known.update();
  test.comment(`one change takes ${Math.round(performance.now() - began)} ms`);
  test.equal(changes, 1);
  test.strictSame(rows.refused, { services: 0, backends: 0 });
  test.strictSame(failed, []);
});
