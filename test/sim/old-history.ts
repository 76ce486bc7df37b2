/** Prepares the stored state of a member that has admitted and removed many hosts. */
import { createHash } from 'node:crypto';
import { toHex } from '../../proto/bytes.ts';
import { signAdmission } from '../../proto/enrolment/admission.ts';
import type { SavedCluster } from '../../proto/enrolment/interface.ts';
import type { Signer } from '../../proto/signing.ts';
import { signRevocation } from '../../proto/state/trust/revocation.ts';

/** Adds an admission and a revocation for each of `count` hosts, with stamps from `fromMs` on. */
export function withRemovedHosts(
  saved: SavedCluster,
  by: { readonly name: string; readonly signer: Signer },
  count: number,
  fromMs: number,
): SavedCluster {
  const admissions = [...saved.admissions];
  const revocations = [...saved.revocations];
  for (let stamp = fromMs; stamp < fromMs + 2 * count; stamp += 2) {
    const host = { name: `gone${stamp}`, keyHex: createHash('sha256').update(`${stamp}`).digest('hex') };
    admissions.push(signAdmission({ ...host, flags: 0, clusterId: saved.id, stamp }, by.signer).hex);
    const { bytes } = signRevocation({ ...host, action: 'revoke', stamp: stamp + 1 }, by.name, by.signer);
    revocations.push(toHex(bytes));
  }
  return { ...saved, admissions, revocations };
}
