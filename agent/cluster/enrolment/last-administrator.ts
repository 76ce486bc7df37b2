/** Keeps `overlayd leave --forget` from deleting the only key that can change a cluster with workers. */
import { fromHex, toHex } from '../../../proto/bytes.ts';
import { ClusterView } from '../../../proto/enrolment/cluster-view.ts';
import type { AdmittedHost } from '../../../proto/enrolment/interface.ts';
import { ledgerOf } from '../../../proto/enrolment/ledger.ts';
import { openRevocation } from '../../../proto/state/trust/revocation.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { verifier } from '../../platform/crypto/ed25519.ts';
import { tunnelCrypto } from '../../platform/crypto/tunnel-crypto.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { soleAdministrator } from '../identity/administrators.ts';
import { loadIdentity } from '../identity/identity-file.ts';

/** Throws OverlaydError. */
export function checkNotLastAdministrator(members: ReadonlyMap<string, AdmittedHost>, keyHex: string): void {
  if (soleAdministrator(members)?.keyHex !== keyHex) return;
  throw new OverlaydError(
    'OVL_LAST_PERMANENT',
    'this host is the last permanent administrator: without its key, the workers keep running, but no host can join or be promoted again',
    {
      hint: 'First add an administrator with "overlayd invite" or "overlayd peers promote HOST", or remove the workers. To leave anyway, add --force.',
      exitCode: 4,
    },
  );
}

/** The same check while no daemon runs. A damaged membership or identity is a reason to forget it. */
export async function checkStoppedHost(stateDir: string): Promise<void> {
  const stored = await readMembers(stateDir).catch(() => undefined);
  if (stored !== undefined) checkNotLastAdministrator(stored.members, stored.keyHex);
}

async function readMembers(
  stateDir: string,
): Promise<{ members: ReadonlyMap<string, AdmittedHost>; keyHex: string } | undefined> {
  const saved = new ClusterFile(stateDir).read()?.membership;
  if (saved === undefined) return undefined;
  const { signer } = await loadIdentity(stateDir);
  const revocations = saved.revocations.map((hex) => openRevocation(fromHex(hex), verifier));
  const { members } = new ClusterView(tunnelCrypto, ledgerOf(tunnelCrypto, saved), revocations);
  return { members, keyHex: toHex(signer.publicKey) };
}
