/** Simulated hosts that join at once all get an address. The comments show the time and the traffic. */
import t from 'tap';
import { testSeed } from '../seed.ts';
import { joinAtOnce } from '../sim/range-burst.ts';

t.setTimeout(3_600_000);

for (const hosts of [30, 60, 200])
  void t.test(`${hosts} hosts get different addresses within ten virtual seconds`, async (test) => {
    const burst = joinAtOnce(testSeed(), hosts, 10_000);
    test.comment(JSON.stringify(burst));
    test.equal(burst.addresses, hosts);
  });
