/** A backend whose trace fails or hangs counts as unchecked, and never as one that the packet reaches. */
import t from 'tap';
import { withBackends } from '../../../../agent/inspect/explain/backends.ts';
import type { Explanation } from '../../../../agent/inspect/explain/schemas.ts';
import { monotonicMs } from '../../../../agent/platform/base/clock.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import type { BackendState } from '../../../../proto/services/backends.ts';

const FIRST: Explanation = {
  from: '10.0.0.99',
  to: '10.0.0.128',
  arrives: true,
  verdict: 'allow',
  legs: [{ host: 'a', outcome: 'delivered' }],
};

async function resultsOf(
  states: readonly BackendState[],
  trace: () => Promise<Explanation>,
  limitMs: number,
): Promise<unknown> {
  const backends = states.map((state, index) => ({
    container: 'web',
    host: 'a',
    state,
    addresses: [`10.0.0.${index}`],
  }));
  const { service } = await withBackends(FIRST, { name: 'web', backends }, trace, monotonicMs() + limitMs);
  return service?.backends.map(({ result }) => result);
}

void t.test('a host that does not respond leaves its backend unchecked', async (test) => {
  const silent = (): Promise<never> =>
    Promise.reject(new OverlaydError('OVL_EXPLAIN_SILENT', 'it is silent'));
  const states = ['healthy', 'starting', 'draining', 'gone'] as const;
  test.strictSame(await resultsOf(states, silent, 600_000), ['unchecked', 'unused', 'unused', 'unused']);
});

void t.test('the explanation does not wait for a trace beyond its time', async (test) => {
  const alive = setInterval(() => {}, 1_000);
  test.teardown(() => clearInterval(alive));
  const results = await resultsOf(['healthy', 'healthy', 'healthy'], () => new Promise(() => {}), 1);
  test.strictSame(results, ['unchecked', 'unchecked', 'unchecked']);
});
