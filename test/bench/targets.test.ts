import tap from 'tap';
import { COMPARISONS } from '../../bench/targets/comparisons.ts';
import { figureOf } from '../../bench/targets/report.ts';

function verdictOf(id: string, subject: (number | undefined)[]): string | undefined {
  const comparison = COMPARISONS.find((each) => each.id === id)!;
  return figureOf(comparison, { subject, reference: [10, 10, 10] }).verdict;
}

void tap.test('a target is judged by the ratio of the medians, in the direction of its load', async (t) => {
  t.equal(verdictOf('hosts/connects', [8, 9, 9.5]), 'met');
  t.equal(verdictOf('hosts/connects', [8, 8.5, 9.5]), 'within noise');
  t.equal(verdictOf('hosts/connects', [8, 8.5, undefined]), 'missed');
  t.equal(verdictOf('hosts/rtt', [8, 9, 12]), 'met');
  t.equal(verdictOf('hosts/rtt', [9, 11, 12]), 'within noise');
  t.equal(verdictOf('hosts/rtt', [11, 11, 12]), 'missed');
  t.equal(verdictOf('hosts/rtt', [undefined, undefined, undefined]), undefined, 'all rounds failed');
  t.equal(verdictOf('hosts/udp', [1, 1, 1]), undefined, 'there is no target');
});
