/** API routes for gossip keys. Keys are named by fingerprint; the API never returns key material. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import { sortBy } from '../../platform/base/sort-by.ts';
import type { Route } from '../../platform/api/route.ts';
import { keyringEntrySchema } from './schemas.ts';
import type { KeyringEntry } from './schemas.ts';

named('KeyringEntry', keyringEntrySchema);
/** 32 bytes in base64 have 44 characters. Errors never quote the key. */
const keySchema = named('KeyRequest', z.strictObject({ key: z.string().min(1).max(100) }));
const fingerprintSchema = named(
  'FingerprintRequest',
  z.strictObject({ fingerprint: z.string().min(1).max(64) }),
);

export const keyringApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/keyring',
    summary: 'Gossip encryption keys, by fingerprint',
    response: z.array(keyringEntrySchema),
  }),
  add: defineRoute({
    method: 'POST',
    path: '/v1/keyring/add',
    summary: 'Distribute an additional key to all hosts',
    response: keyringEntrySchema,
    body: keySchema,
  }),
  use: defineRoute({
    method: 'POST',
    path: '/v1/keyring/use',
    summary: 'Encrypt with this key once all hosts have it',
    response: keyringEntrySchema,
    body: fingerprintSchema,
  }),
  remove: defineRoute({
    method: 'POST',
    path: '/v1/keyring/remove',
    summary: 'Remove this key from all hosts once none encrypts with it',
    response: keyringEntrySchema,
    body: fingerprintSchema,
  }),
};

/** All methods throw OverlaydError. */
export interface KeyringCommands {
  list(): readonly KeyringEntry[];
  /** Base64. */
  add(key: string): KeyringEntry;
  /** A fingerprint or its first digits. */
  use(fingerprint: string): KeyringEntry;
  remove(fingerprint: string): KeyringEntry;
}

/** `keyring` throws OverlaydError if gossip is not encrypted. */
export function keyringRoutes(keyring: () => KeyringCommands): Route[] {
  return [
    route(keyringApi.list, () => sortBy(keyring().list(), ({ fingerprint }) => fingerprint)),
    route(keyringApi.add, ({ body }) => keyring().add(body.key)),
    route(keyringApi.use, ({ body }) => keyring().use(body.fingerprint)),
    route(keyringApi.remove, ({ body }) => keyring().remove(body.fingerprint)),
  ];
}
