/** What /healthz and the watchdog go by. */
import t from 'tap';
import { Liveness } from '../../../../agent/datapath/dataplane/supervisor/packet-threads.ts';

void t.test(
  'a packet thread that died is as silent as one that hangs, until another is in its place',
  async (test) => {
    const liveness = new Liveness();
    test.equal(liveness.ageMs(1_000, [10, 30]), 30);
    liveness.died(0, 1_000);
    test.equal(liveness.ageMs(7_000, []), 6_000, 'nobody lives');
    test.equal(liveness.ageMs(7_000, [10]), 6_000, 'the others do not speak for it');
    liveness.restarted(0);
    test.equal(liveness.ageMs(7_100, [10, 20]), 20);
  },
);
