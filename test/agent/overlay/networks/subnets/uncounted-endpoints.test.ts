import t from 'tap';
import { UncountedEndpoints } from '../../../../../agent/overlay/networks/subnets/uncounted-endpoints.ts';
import type { HostUse } from '../../../../../proto/networks/resolve.ts';

/** Each host announces 20 endpoints. */
function usesOf(hosts: number): HostUse[] {
  const use = { id: 'red', vni: 7, isAttached: false, endpoints: 20, names: [], isRounded: true };
  return Array.from({ length: hosts }, (_, index) => ({ ...use, owner: `host${index}` }));
}

void t.test('the endpoints that rounding omits count against the limit, also afterwards', async (test) => {
  let received: number | undefined;
  const uncounted = new UncountedEndpoints(() => received);
  const total = (hosts: number): number =>
    uncounted.addTo(usesOf(hosts)).reduce((sum, { endpoints }) => sum + endpoints, 0);

  test.equal(total(1_000), 20_000, 'a network that was never tracked is not overestimated');
  received = 5;
  test.equal(total(1_000), 20_000, 'while the records arrive');
  received = 35_000;
  test.equal(total(1_000), 35_000);
  received = undefined;
  test.equal(total(1_000), 35_000, 'the dropped network does not seem small again');
  test.equal(total(780), 780 * 39, 'fewer hosts cannot omit as many');
});

void t.test('far below the limit, no records are counted', async (test) => {
  const uses = usesOf(100);
  const uncounted = new UncountedEndpoints(() => Number(test.fail('counted')));
  test.equal(uncounted.addTo(uses), uses);
});
