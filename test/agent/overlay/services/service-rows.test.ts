import t from 'tap';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import type { CoreBackend, CoreService } from '../../../../agent/overlay/services/service-rows.ts';

const backend = (last: number, isDraining = false): CoreBackend => {
  return { network: 1, ip: `10.0.0.${last}`, port: 0, isDraining };
};
const service = (last: number, backends: readonly CoreBackend[]): CoreService => {
  return { network: 1, ip: `240.1.0.${last}`, protocol: 0, port: 0, backends };
};

function scene(limits: { readonly servicesMax?: number; readonly backendsMax?: number } = {}): {
  rows: ServiceRows;
  /** What the core is told now, as text. */
  follow: (wanted: readonly CoreService[]) => string[];
} {
  let reported: string[] = [];
  const apply = (changes: readonly TableChange[]): void => {
    reported = changes.map((change) => {
      if (!('service' in change)) return change.op;
      const { op, service: index } = change;
      const at = 'backend' in change ? `${index}/${change.backend}` : `${index}`;
      const ip = 'ip' in change ? ` ${change.ip}` : '';
      return `${op} ${at}${ip}${'isDraining' in change && change.isDraining ? ' draining' : ''}`;
    });
  };
  const options = { firstIndex: 10, servicesMax: 100, backendsMax: 1_000, ...limits };
  const rows = new ServiceRows({ dataplane: { apply }, ...options });
  return {
    rows,
    follow(wanted) {
      reported = [];
      rows.update(wanted);
      return reported;
    },
  };
}

void t.test('the core is told what changed, and no more', async (test) => {
  const { rows, follow } = scene();
  test.strictSame(follow([service(1, [backend(1), backend(2)]), service(2, [])]), [
    'service-put 10 240.1.0.1',
    'backend-put 10/0 10.0.0.1',
    'backend-put 10/1 10.0.0.2',
    'service-put 11 240.1.0.2',
  ]);
  test.strictSame(follow([service(2, []), service(1, [backend(2), backend(1)])]), []);
  test.strictSame(follow([service(1, [backend(3), backend(2, true)]), service(2, [backend(1)])]), [
    'backend-del 10/0',
    'backend-put 10/0 10.0.0.3',
    'backend-put 10/1 10.0.0.2 draining',
    'backend-put 11/0 10.0.0.1',
  ]);
  test.strictSame(follow([service(2, [backend(1)])]), ['service-del 10']);
  rows.forget(2);
  test.strictSame(follow([service(2, [backend(1)])]), []);
  rows.forget(1);
  test.strictSame(follow([service(2, [backend(1)])]), [
    'service-put 10 240.1.0.2',
    'backend-put 10/0 10.0.0.1',
  ]);
});

void t.test('what has no room waits, and what is there stays', async (test) => {
  const { rows, follow } = scene({ servicesMax: 2, backendsMax: 3 });
  follow([service(5, [backend(5)]), service(6, [backend(5), backend(6)])]);
  const all = [1, 5, 6].map((last) => service(last, [backend(1), backend(5), backend(6)]));
  test.strictSame(follow(all), []);
  test.strictSame(rows.refused, { services: 1, backends: 3 });
  test.equal(rows.indexOf(service(1, [])), undefined);
  test.strictSame(follow([service(1, [backend(1)]), service(6, [backend(5)])]), [
    'service-del 10',
    'backend-del 11/1',
    'service-put 10 240.1.0.1',
    'backend-put 10/0 10.0.0.1',
  ]);
  test.strictSame(rows.refused, { services: 0, backends: 0 });
  const crowd = Array.from({ length: 300 }, (_, i) => ({ ...backend(1), ip: `10.0.${i >> 8}.${i & 255}` }));
  const large = scene();
  test.equal(large.follow([service(1, crowd)]).length, 257);
  test.strictSame(large.rows.refused, { services: 0, backends: 44 }, 'a service has 256');
});
