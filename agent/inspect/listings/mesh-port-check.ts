/** Asks every host which of some mesh ports it does not open. A host that does not respond is unknown. */
import { monotonicMs } from '../../platform/base/clock.ts';
import type { MeshPortCheck } from '../../overlay/ports/api.ts';
import { REQUEST_TIMEOUT_MS, TOTAL_TIMEOUT_MS } from './collect.ts';
import type { Source } from './collect.ts';
import type { ClosedPorts } from './schemas.ts';

/** The responses are small, so more requests than those of a listing can be under way. */
const CHECKS_AT_ONCE = 32;

export interface CheckSource extends Pick<Source<unknown>, 'stateOf'> {
  /** Resolves to undefined if the host sends no valid response in time. */
  ask(host: string, timeoutMs: number): Promise<ClosedPorts | undefined>;
}

export async function checkMeshPorts(hosts: readonly string[], source: CheckSource): Promise<MeshPortCheck> {
  const endMs = monotonicMs() + TOTAL_TIMEOUT_MS;
  const responses = new Map<string, ClosedPorts | undefined>();
  const states = new Map(hosts.toSorted().map((host) => [host, source.stateOf(host)]));
  const waiting = hosts.filter((host) => states.get(host) === 'answers');
  const askNext = async (): Promise<void> => {
    while (waiting.length > 0 && monotonicMs() < endMs) {
      const host = waiting.shift()!;
      responses.set(host, await source.ask(host, Math.min(REQUEST_TIMEOUT_MS, endMs - monotonicMs())));
    }
  };
  await Promise.all(Array.from({ length: CHECKS_AT_ONCE }, askNext));
  const check: MeshPortCheck = { closed: [], unknown: [] };
  for (const [host, state] of states) {
    const response = responses.get(host);
    if (response === undefined)
      check.unknown.push({ host, reason: state === 'answers' ? 'no-answer' : state });
    for (const { ports, reason } of response?.closed ?? []) check.closed.push({ host, ports, reason });
  }
  return check;
}
