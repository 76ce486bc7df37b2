/** The refusal of a revoked key, for a JOIN and for a SYNC. */
import { isOperators } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import type { Refusal } from './interface.ts';

/** `revocation` is undefined if a checkpoint has replaced it. */
export const revokedRefusal = (revocation: Revocation | undefined): Refusal => ({
  reason: 'revoked',
  detail: revocation?.byName ?? '',
  ...(revocation !== undefined && isOperators(revocation) && { isByOperator: true }),
});
