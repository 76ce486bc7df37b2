/**
 * Services and backends without room are named, and so are containers with the same name on several hosts.
 */
import tap from 'tap';
import { sameNameFindings, serviceLimits } from '../../../../agent/overlay/services/findings.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import type { Service } from '../../../../proto/services/services.ts';
import { NO_ROLE } from '../../../../proto/state/values/endpoint.ts';
import type { ServiceRole } from '../../../../proto/state/values/endpoint.ts';

function service(name: string, ip: string, count: number): Service {
  const backends = Array.from({ length: count }, (_, i) => {
    return {
      container: `${name}-${i}`,
      host: 'b',
      state: 'running',
      addresses: [`10.0.${i >> 8}.${i & 255}`],
    } as const;
  });
  return { name, mode: 'vip', addresses: [ip], backends };
}

void tap.test('what has no room in the core is named', async (t) => {
  const rows = new ServiceRows({
    dataplane: { apply: () => undefined },
    firstIndex: 0,
    servicesMax: 1,
    backendsMax: 999,
  });
  const texts = (...services: Service[]): string[] => {
    rows.update(
      services.map(({ addresses: [ip = ''], backends }) => ({
        network: 3,
        ip,
        protocol: 0,
        port: 0,
        backends: backends.map(({ addresses }) => ({
          network: 3,
          ip: addresses[0]!,
          port: 0,
          isDraining: false,
        })),
      })),
    );
    const named = services.map((each) => ({ network: 'blue', index: 3, service: each }));
    return serviceLimits(rows.leftOut, named).map(({ what }) => what);
  };
  t.match(texts(service('web', '240.0.1.1', 258), service('api', '240.0.1.2', 2)), [
    /^this host has no room for these backends of service "web" on network "blue".*: web-256 on b, web-257 on b$/,
    /^this host has no room for service "api" on network "blue"/,
  ]);
  t.strictSame(texts(service('web', '240.0.1.1', 256)), []);
});

void tap.test('the same container name on several hosts', async (t) => {
  const on = (owner: string, name: string, role: Partial<ServiceRole> = {}, held = false) => {
    return { owner, name, held, role: { ...NO_ROLE, ...role } };
  };
  const texts = (...endpoints: ReturnType<typeof on>[]): string[] =>
    sameNameFindings('blue', endpoints).map(({ what }) => what);
  const found = texts(
    on('b', 'shop-db-1'),
    on('a', 'Shop-db-1'),
    on('a', 'shop-web-1'),
    on('b', 'shop-web-1'),
    on('c', 'other'),
  );
  t.match(found, [/^the hosts a, b run .* on network "blue".*: "shop-db-1", "shop-web-1"$/]);
  t.equal(found.length, 1);
  t.equal(texts(on('a', 'db', { isLabelled: true }), on('b', 'db')).length, 1, 'a label on only one');
  t.strictSame(
    texts(on('a', 'db', { isLabelled: true }), on('b', 'db', { isRoundRobin: true })),
    [],
    'replicas',
  );
  t.strictSame(
    texts(on('a', 'db', { health: 'draining' }), on('b', 'db'), on('c', 'db', {}, true)),
    [],
    'a move',
  );
  t.strictSame(texts(on('a', ''), on('b', ''), on('a', 'db'), on('a', 'db')), [], 'no names, or one host');

  const onTen = (name: string) => Array.from({ length: 10 }, (_, index) => on(`h${index}`, name));
  const many = texts(...onTen('db'), on('x', 'db'), ...onTen('web'), on('y', 'web'));
  t.equal(many.length, 2, 'lists of hosts that differ only in the part that is not shown');
});
