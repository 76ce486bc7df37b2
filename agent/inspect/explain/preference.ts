/** Explains the choice of a backend for a service or a mesh port that prefers the same host. */
import { withRemark } from './hairpin.ts';
import type { HopResult } from './schemas.ts';

/** `subject` names the service or the mesh port, and starts the sentence. */
export function withPreference(result: HopResult, subject: string): HopResult {
  const { host, outcome } = result.leg;
  const prefers = `${subject} prefers the backends on ${host}`;
  if (outcome === 'delivered') return withRemark(result, `${prefers}.`);
  if (outcome === 'sent') return withRemark(result, `${prefers}, but no backend there takes the connection.`);
  return result;
}
