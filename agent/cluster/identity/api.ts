/** API routes for host identities. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { nodeSchema } from '../../platform/api/schema.ts';
import { identitySchema, revokeResultSchema } from './schemas.ts';
import type { Identity, RevokeRequest, RevokeResult } from './schemas.ts';

named('Identity', identitySchema);
named('RevokeResult', revokeResultSchema);

const fingerprintSchema = z.string().min(1).max(64).optional();

export const identityApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/identities',
    summary: 'Keys of hosts, how each became known, and which are revoked',
    response: z.array(identitySchema),
  }),
  forget: defineRoute({
    method: 'POST',
    path: '/v1/identities/forget',
    summary: 'Revoke the key of a host everywhere, and accept the next key seen under its name',
    response: revokeResultSchema,
    body: named('NodeRequest', z.strictObject({ name: nodeSchema, fingerprint: fingerprintSchema })),
  }),
  revoke: defineRoute({
    method: 'POST',
    path: '/v1/revoke',
    summary: 'Revoke the key of a host everywhere, or (undo) accept it again',
    response: revokeResultSchema,
    body: named(
      'RevokeRequest',
      z.strictObject({
        node: nodeSchema,
        fingerprint: fingerprintSchema,
        undo: z.boolean().optional(),
        andInvited: z.boolean().optional(),
      }),
    ),
  }),
};

/** `revoke` and `forget` throw OverlaydError. */
export interface IdentityCommands {
  /** All, sorted by name. */
  list(): Identity[];
  /** Revokes the key of a host everywhere, or (`undo`) accepts it again. */
  revoke(request: RevokeRequest): RevokeResult;
  /** Revokes the key, and accepts the next one seen under the name. */
  forget(name: string, fingerprint?: string): RevokeResult;
}

export function identityRoutes(identities: IdentityCommands): Route[] {
  return [
    route(identityApi.list, () => identities.list()),
    route(identityApi.forget, ({ body }) => identities.forget(body.name, body.fingerprint)),
    route(identityApi.revoke, ({ body }) => identities.revoke(body)),
  ];
}
