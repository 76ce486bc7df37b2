/** Which drops `status` and the page show as problems. */
import { readFileSync } from 'node:fs';
import t from 'tap';
import { HARMLESS_DROPS, splitDrops } from '../../../../agent/platform/base/findings/harmless-drops.ts';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';
import { TransientDrops } from '../../../../agent/inspect/status/feature.ts';

void t.test('harmless reasons are no problem, and the alert leaves out the same ones', async (test) => {
  test.strictSame(splitDrops({ 'no-destination': 9, 'guard-ip': 2, replay: 0 }), {
    problems: { 'guard-ip': 2 },
    harmless: { 'no-destination': 9 },
  });
  const rules = readFileSync(new URL('packaging/prometheus/overlayd.rules.yml', PROGRAM_ROOT), 'utf8');
  test.strictSame(/reason!~"([^"]+)"/.exec(rules)?.[1]?.split('|'), [...HARMLESS_DROPS]);
});

void t.test('a short burst is normal, and a long or large one is a problem', async (test) => {
  const transient = new TransientDrops();
  const problemsAt = (seconds: number, total: number): number | undefined => {
    const drops = { 'not-a-member': total };
    return splitDrops(drops, transient.update(seconds * 1_000, drops)).problems['not-a-member'];
  };
  test.strictSame([problemsAt(0, 8), problemsAt(2, 9), problemsAt(60, 9)], [undefined, undefined, undefined]);
  const lasting = [0, 1, 2, 3, 4, 5].map((step) => problemsAt(100 + 4 * step, 10 + step));
  test.strictSame(lasting, [undefined, undefined, undefined, undefined, 1, 2]);
  test.equal(problemsAt(200, 20), 2, 'another short burst adds nothing');
  test.equal(problemsAt(300, 5_020), 4_002);
});
