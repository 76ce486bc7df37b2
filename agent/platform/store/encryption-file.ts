/**
 * `configured-encryption.json`: the cluster's rule for configured networks that omit `encrypted`. A host of a
 * cluster that has lost this file encrypts them until other hosts tell it the rule.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { ENCRYPTION_DEFAULTS } from '../../../proto/networks/configured-encryption.ts';
import type { EncryptionRule } from '../../../proto/networks/configured-encryption.ts';
import type { Log } from '../base/log.ts';
import { isEpochOwn } from './epoch.ts';
import { StateFile } from './state-file.ts';
import type { StateFormat } from './state-file.ts';

export const ENCRYPTION_FILE: StateFormat<EncryptionRule> = {
  name: 'configured-encryption.json',
  subject: 'the encryption of the configured networks',
  schema: z.object({
    default: z.enum(ENCRYPTION_DEFAULTS).optional(),
    updated: z.array(z.string().regex(/^[0-9a-f]{32}$/)),
  }),
  empty: { updated: [] },
  writing: 'durable',
  ifDamaged: 'set-aside',
  consequence: 'they are encrypted until other hosts tell otherwise',
};

/** Writes only a changed rule, or a missing file. Throws OverlaydError. */
export function storeEncryptionRule(stateDir: string, rule: EncryptionRule, log: Log): void {
  const file = new StateFile(stateDir, ENCRYPTION_FILE, log);
  const stored = file.read();
  const isSame = stored.default === rule.default && isDeepStrictEqual(stored.updated, rule.updated);
  if (!isSame || !existsSync(file.path)) file.write(rule);
}

/** Reads the rule without the directory's lock, and so possibly before migrations/unencrypted-default.ts. */
export function peekEncryptionRule(stateDir: string): EncryptionRule {
  const file = new StateFile(stateDir, ENCRYPTION_FILE);
  try {
    const awaitsMigration =
      !existsSync(file.path) && existsSync(join(stateDir, 'epoch')) && !isEpochOwn(stateDir);
    if (awaitsMigration) return { default: 'unencrypted', updated: [] };
  } catch {
    // The start reports a directory that cannot be read.
  }
  return file.peek();
}
