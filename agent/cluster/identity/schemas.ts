/** Schemas of host identities for the API and `-o json`. */
import { z } from 'zod';

/** Who revoked a key, and when. */
export const revokedSchema = z.object({
  by: z.string(),
  /** ISO 8601, by the clock of the revoking host. */
  at: z.string(),
  /**
   * `revoked`: the name stays bound to the key; `forgotten`: the next key seen under the name is accepted.
   */
  as: z.enum(['revoked', 'forgotten']),
});

export const identitySchema = z.object({
  name: z.string(),
  /** Fingerprint of the canonical key. */
  fingerprint: z.string(),
  /** Ed25519 public key, base64. */
  key: z.string(),
  /**
   * `file`: from the operator's list; `first-sight`: first key seen; `revocation`: known only from its
   * revocation; `seen`: seen and refused; `admission`: admitted to the closed cluster.
   */
  known: z.enum(['self', 'file', 'first-sight', 'revocation', 'seen', 'admission']),
  /**
   * `pinned`: accepted for the name; `revoked`: rejected by all hosts; `refused`: the name has another key,
   * or the list lacks this one.
   */
  state: z.enum(['pinned', 'revoked', 'refused']),
  /** In a closed cluster: the host that admitted it. Absent for the founder. */
  invitedBy: z.string().optional(),
  /** May revoke others, if the operator's list names admins. */
  admin: z.boolean().optional(),
  revoked: revokedSchema.optional(),
  /** Revocations issued by hosts that are themselves revoked; ignored. */
  disputed: z.array(revokedSchema).optional(),
});

export type Identity = z.infer<typeof identitySchema>;

export const revokeResultSchema = z.object({
  identity: identitySchema,
  /**
   * `rotating`: the cluster switches to a new gossip key; `kept`: rotation is off; `clear`: gossip is not
   * encrypted.
   */
  gossipKey: z.enum(['rotating', 'kept', 'clear']),
  /** Present in a closed cluster, and only there: the hosts that the revoked one had invited. */
  invited: z.array(identitySchema).optional(),
  /** IDs of the invitations that the revocation cancelled. */
  cancelledInvitations: z.array(z.string()).optional(),
  /** Those of them that were ephemeral, if any. Their launch templates no longer work. */
  cancelledEphemeral: z.array(z.string()).optional(),
  /**
   * IDs of the invitations that stay open. The revoked host may have one of their tokens in its
   * configuration.
   */
  openInvitations: z.array(z.string()).optional(),
});

export type RevokeResult = z.infer<typeof revokeResultSchema>;

export interface RevokeRequest {
  readonly node: string;
  /** A fingerprint or its first digits, if the name has several keys. */
  readonly fingerprint?: string | undefined;
  readonly undo?: boolean | undefined;
  /** Also revokes the hosts that it invited, and those that they invited. */
  readonly andInvited?: boolean | undefined;
}
