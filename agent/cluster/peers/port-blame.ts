/** Decides whether a command may blame a firewall when the few echo requests that it has sent time out. */
import type { Lag } from '../../../proto/lag.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { EchoDriver } from './echo-driver.ts';

export const LATE_HOST_FIX = 'Check its CPU, memory and disk, and try again in a minute.';

/** A late host blames a data port only if its periodic check, which is more patient, does so too. */
export function mayBlameDataPort(lag: Lag, echo: Pick<EchoDriver, 'status'>, host: string): boolean {
  if (!lag.mayMissResponses(monotonicMs())) return true;

  const state = echo.status().find(({ peer }) => peer === host)?.state;
  return state === 'silent' || state === 'shut-here';
}
