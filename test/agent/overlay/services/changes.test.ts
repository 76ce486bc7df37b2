/** Which changes reach the services feature and the watchers of the names cache. */
import t from 'tap';
import type { Test } from 'tap';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { until } from '../../../../agent/clients/demo/process.ts';
import { ServicesFeature } from '../../../../agent/overlay/services/feature.ts';
import { NamesCache } from '../../../../agent/overlay/services/names-cache.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';
import { recordingLog } from '../../recording-log.ts';
import { LONE_HOST, addressOf } from './lone-host.ts';

const VNI = 100;
const WEB = addressOf('web');

function start(test: Test, stateDir: string) {
  const source = new FakeSource();
  const view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, source);
  view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
  const [names, addresses] = [new Signal(), new Signal()];
  const cache = new NamesCache({
    self: 'a',
    stateDir,
    view,
    namesChanged: names,
    vnis: () => [VNI],
    hasRecordsOf: () => false,
    hasAllRecordsIn: () => true,
    isAlive: () => true,
    isDown: () => false,
    log: recordingLog().log,
  });
  const seen = { signals: 0, rows: 0 };
  cache.changed.watch(() => seen.signals++);
  const services = new ServicesFeature({
    ...LONE_HOST,
    cache,
    addressesChanged: addresses,
    networksChanged: new Signal(),
    networks: () => [{ id: 'blue', index: 3, name: 'blue', vni: VNI }],
    vniOf: (name) => (name === 'blue' ? VNI : undefined),
    others: () => [],
    isDown: () => false,
    publishedServices: () => [],
    sharedPorts: () => undefined,
    nameOf: (name) => name,
    dataplane: {
      apply: (changes) => void (seen.rows += changes.length),
      backendConnections: () => new Map(),
      serviceConnections: () => new Map(),
    },
  });
  const close = async (): Promise<void> => {
    await services.close();
    cache.close();
  };
  test.teardown(close);
  /** Receives the record of an endpoint on host `b`. With a name, it also has the alias `web`. */
  const receive = (mac: number, ip: string, name = ''): void => {
    const claims = [{ sinceMs: 1, isAssigned: true }];
    const aliases = name === '' ? [] : ['web'];
    const value = encodeEndpoint({ mobility: 0, ips: [ip], claims, flags: 0, name, aliases });
    view.handleChange(0, source.set('b', VNI, TABLE.endpoint, macKey(mac), value));
    const kinds = view.takeChangedKinds();
    if (kinds.includes('endpoints')) addresses.emit();
    if (kinds.includes('names')) names.emit();
  };
  return { services, seen, receive, close };
}

void t.test('only named endpoints are signalled, and they survive a restart', async (test) => {
  const stateDir = test.testdir();
  const first = start(test, stateDir);
  first.receive(9, '10.0.0.9');
  test.equal(first.seen.signals, 0, 'a MAC without a name');
  first.receive(1, '10.0.0.1', 'c1');
  first.receive(2, '10.0.0.2', 'c2');
  test.equal(first.seen.signals, 2);
  await until('web is a service', 10_000, () => first.services.resolve('blue', 'web', 'subnet')?.[0] === WEB);
  await first.close();

  const second = start(test, stateDir);
  test.strictSame(second.services.resolve('blue', 'web', 'subnet'), [WEB]);
  second.receive(7, '10.0.0.2');
  await until('a MAC without a name replaces a restored endpoint', 10_000, () => second.seen.signals === 1);
  test.strictSame(second.services.resolve('blue', 'c2', 'subnet'), undefined);
});

void t.test('a backend of a Swarm service needs no name', async (test) => {
  const { services, seen, receive } = start(test, test.testdir());
  services.setVips([{ vni: VNI, ip: '10.0.0.100', tasks: ['10.0.0.9'] }]);
  test.equal(seen.rows, 1);
  receive(9, '10.0.0.9');
  await until('the backend is installed', 10_000, () => seen.rows === 2);
});
