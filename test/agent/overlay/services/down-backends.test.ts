/** Which backends of a virtual IP and of a mesh port get new connections while hosts are down. */
import t from 'tap';
import type { Test } from 'tap';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { meshNetworks } from '../../../../agent/overlay/ports/mesh-networks.ts';
import type { MeshSources } from '../../../../agent/overlay/ports/mesh-networks.ts';
import { meshPorts } from '../../../../agent/overlay/ports/mesh-ports.ts';
import { KnownServices } from '../../../../agent/overlay/services/known-services.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { NO_ROLE, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import type { Health } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { expectMatch } from '../../../match.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';
import { BLUE, MESH } from './mesh-sources.ts';
import { LONE_HOST } from './lone-host.ts';

interface Container {
  readonly isDown?: boolean;
  readonly health?: Health;
  readonly ip?: string;
  /** The container is no backend of the service or of the port. */
  readonly isUnrelated?: boolean;
  /** The container runs on this host, and its runtime has not reported it yet. */
  readonly isUnreported?: boolean;
}

/** A host that receives the records of containers, each from a host of its own. */
class Scene {
  readonly #source = new FakeSource();
  readonly view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, this.#source);
  /** The addresses of the core's backend rows that get new connections, by index. */
  readonly #active = new Map<number, string>();
  readonly #known = new KnownServices({
    ...LONE_HOST,
    view: this.view,
    networks: () => [BLUE],
    rows: new ServiceRows({
      dataplane: { apply: (changes) => this.#apply(changes) },
      firstIndex: 0,
      servicesMax: 10,
      backendsMax: 100,
    }),
  });

  constructor() {
    this.view.setNetworks(0, [{ vni: BLUE.vni, network: BLUE.index, suppress: true, encrypted: false }]);
  }

  receive(number: number, container: Container = {}): void {
    const { isDown = false, health = 'running', ip = `10.0.0.${number}`, isUnrelated = false } = container;
    const value = encodeEndpoint({
      mobility: 0,
      ips: [ip],
      claims: [{ sinceMs: number, isAssigned: true }],
      flags: 0,
      name: container.isUnreported ? '' : `c${number}`,
      ...(!isUnrelated &&
        !container.isUnreported && {
          aliases: ['web'],
          role: { ...NO_ROLE, isLabelled: true, health },
          ports: [{ protocol: 6, hostPort: 8080, port: 80, count: 1 }],
        }),
    });
    this.view.handleChange(
      0,
      this.#source.set(
        container.isUnreported ? 'a' : `h${number}`,
        BLUE.vni,
        TABLE.endpoint,
        macKey(number),
        value,
        isDown,
      ),
    );
    this.#known.update();
  }

  check(test: Test, expected: readonly string[], message: string): void {
    const port = meshPorts(meshNetworks({ ...MESH, view: this.view })).get('8080/tcp');
    const ofPort = [...(port?.backends.values() ?? [])].flatMap(({ ip, isServing }) => (isServing ? ip : []));
    test.strictSame([...this.#active.values()].sort(), expected, `virtual IP: ${message}`);
    test.strictSame(ofPort.sort(), expected, `mesh port: ${message}`);
  }

  #apply(changes: readonly TableChange[]): void {
    for (const change of changes) {
      if (change.op === 'backend-put' && !change.isDraining) this.#active.set(change.backend, change.ip);
      else if (change.op === 'backend-put' || change.op === 'backend-del')
        this.#active.delete(change.backend);
    }
  }
}

void t.test('connections wait for a host that is down only if no other backend takes them', async (test) => {
  const scene = new Scene();
  scene.receive(1, { isDown: true });
  scene.check(test, ['10.0.0.1'], 'the only backend is awaited');
  scene.receive(2, { health: 'starting' });
  scene.check(test, ['10.0.0.1'], 'a backend that is not ready changes nothing');
  scene.receive(2);
  scene.check(test, ['10.0.0.2'], 'a serving backend gets all connections');
  scene.receive(2, { health: 'paused' });
  scene.check(test, ['10.0.0.2'], 'a paused backend gets them too');
  scene.receive(2, { isDown: true });
  scene.check(test, ['10.0.0.1', '10.0.0.2'], 'both hosts are awaited');
  scene.receive(1);
  scene.check(test, ['10.0.0.1'], 'the first host that returns gets all connections');
});

void t.test('connections do not wait for a backend that was not serving', async (test) => {
  const scene = new Scene();
  scene.receive(1, { isDown: true, health: 'unhealthy' });
  scene.receive(2, { isDown: true, health: 'draining' });
  scene.check(test, [], 'clients are refused');
});

void t.test(
  'connections do not reach a container that has taken the address of an awaited backend',
  async (test) => {
    const scene = new Scene();
    scene.receive(1, { isDown: true });
    scene.receive(2, { ip: '10.0.0.1', isUnrelated: true });
    scene.check(test, [], 'clients are refused');
  },
);

void t.test('the core answers ARP for a container whose host is down', async (test) => {
  const scene = new Scene();
  scene.receive(1, { isDown: true });
  expectMatch(
    test,
    [...scene.view.wanted()].filter(({ op }) => op === 'neighbour-put'),
    [{ ip: '10.0.0.1', isSure: true }],
  );
});

void t.test("a mesh port avoids this host's container until its runtime has reported it", async (test) => {
  const scene = new Scene();
  scene.receive(1, { isUnreported: true });
  const published = [{ protocol: 'tcp', hostPort: 8080, port: 80 }];
  const endpoints = [
    { network: 'blue', ips: ['10.0.0.1'], published },
  ] as unknown as MeshSources['endpoints'];
  const backends = (lacksDockerApi: boolean): unknown[] => {
    const ports = meshPorts(meshNetworks({ ...MESH, view: scene.view, endpoints, lacksDockerApi }));
    return [...ports.get('8080/tcp')!.backends.values()];
  };
  expectMatch(test, backends(false), [{ isServing: false }]);
  expectMatch(test, backends(true), [{ isServing: true }], "without Docker's API, no report will come");
});
