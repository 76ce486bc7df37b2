/** Simulated hosts that join at once all get an address. The comments show the time and the traffic. */
import t from 'tap';
import { joinAtOnce } from '../sim/range-burst.ts';

t.setTimeout(3_600_000);

/** A container waits this long for a busy donor. */
const REQUEST_MS = 25_000;

for (const [hosts, withinMs] of [
  [30, 10_000],
  [60, 10_000],
  [200, REQUEST_MS],
] as const)
  void t.test(
    `${hosts} hosts get different addresses within ${withinMs / 1_000} virtual seconds`,
    async (test) => {
      const burst = joinAtOnce(1, hosts, withinMs);
      test.comment(JSON.stringify(burst));
      test.equal(burst.addresses, hosts);
    },
  );
