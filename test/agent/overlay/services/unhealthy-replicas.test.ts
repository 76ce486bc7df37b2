/** When the doctor reports a single backend. */
import t from 'tap';
import { servicesFindings } from '../../../../agent/overlay/services/findings.ts';
import { LASTING_MS, UnhealthyReplicas } from '../../../../agent/overlay/services/unhealthy-replicas.ts';
import { backendsOf } from '../../../../proto/services/backends.ts';
import type { Service } from '../../../../proto/services/services.ts';
import { NO_ROLE } from '../../../../proto/state/values/endpoint.ts';
import type { Health } from '../../../../proto/state/values/endpoint.ts';
import type { Winner } from '../../../../proto/view/network-table.ts';
import { expectMatch } from '../../../match.ts';

const replica = (owner: string, health: Health, held = false): Winner => ({
  owner,
  name: 'shop-web-1',
  aliases: ['shop-web-1', 'web'],
  held,
  ips: [],
  role: { ...NO_ROLE, health },
});
const servicesOf = (endpoints: readonly Winner[]): Service[] =>
  ['shop-web-1', 'web'].map((name) => ({
    name,
    mode: 'vip',
    addresses: [],
    backends: backendsOf(endpoints),
  }));

/** The containers are on two networks. Returns a function that sets them, and lists the findings. */
function watch(): (now: number, ...endpoints: Winner[]) => string[] {
  let current: Winner[] = [];
  const replicas = new UnhealthyReplicas(() => {
    const services = new Map(servicesOf(current).map((service) => [service.name, service]));
    return ['front', 'back'].map((name) => ({ name, endpoints: current, services }));
  });
  return (now, ...endpoints) => {
    current = endpoints;
    replicas.update(now);
    return replicas.findings(now).map(({ what }) => what);
  };
}

void t.test('a replica is reported once, when it has stayed unhealthy', async (test) => {
  const [at, good, bad] = [watch(), replica('a', 'healthy'), replica('b', 'unhealthy')];
  test.strictSame(at(0, good, bad), []);
  test.strictSame(at(LASTING_MS - 1, good, bad), []);
  expectMatch(test, at(LASTING_MS, good, bad), [/^"shop-web-1" on b stays unhealthy, .* service "web" /]);

  test.strictSame(at(LASTING_MS, good, replica('b', 'healthy')), []);
  test.strictSame(at(2 * LASTING_MS, good, replica('b', 'unhealthy')), [], 'a new failure is timed again');
});

void t.test('other states, and an outage of the whole service, are not such a finding', async (test) => {
  const good = replica('a', 'healthy');
  for (const endpoints of [
    [good, replica('b', 'starting')],
    [good, replica('b', 'draining')],
    [good, replica('b', 'unhealthy', true)],
    [replica('a', 'unhealthy'), replica('b', 'unhealthy')],
  ]) {
    const at = watch();
    at(0, ...endpoints);
    test.strictSame(at(10 * LASTING_MS, ...endpoints), []);
  }
});

void t.test('an outage is not reported again under the name of the replicas', async (test) => {
  const services = servicesOf([replica('a', 'unhealthy'), replica('b', 'unhealthy')]);
  const findings = servicesFindings(services.map((service) => ({ network: 'shop', service, indexes: [] })));
  expectMatch(test, findings, [{ what: /^service "web" .* no healthy backend/ }]);
});
