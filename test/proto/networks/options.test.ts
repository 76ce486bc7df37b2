import t from 'tap';
import { timeOf, withTime } from '../../../proto/networks/change-times.ts';
import { TIMED_OPTIONS } from '../../../proto/networks/options.ts';

void t.test('each option and each mark of the rules has its own time', async (test) => {
  const entries = [...TIMED_OPTIONS, 'rules', 'noRules'] as const;
  const labels = entries.reduce((all, entry, index) => withTime(all, entry, index), {});

  for (const [index, entry] of entries.entries()) test.equal(timeOf(labels, entry), index, entry);
});

void t.test('the letters of released options keep their meaning', async (test) => {
  const labels = { 'overlayd.changed': 'd0,e1,g2,m3,n4,p5,r6,s7' };
  const entries = [
    'discovery',
    'egressVia',
    'guard',
    'mesh',
    'noRules',
    'policy',
    'routed',
    'rules',
  ] as const;

  for (const [index, entry] of entries.entries()) test.equal(timeOf(labels, entry), index, entry);
});
