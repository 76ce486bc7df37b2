import { RING_MAX } from '../../../../proto/memberlist/keyring.ts';
import { SecretKey } from '../../../../proto/secret-key.ts';
import { sha256 } from '../../crypto/aes-gcm.ts';
import { OverlaydError } from '../../base/errors.ts';
import { quoted } from '../../base/shell.ts';
import { OperatorFile } from './operator-file.ts';

/**
 * The operator's file of gossip keys: one base64 key of 16, 24 or 32 bytes per line, the primary key first.
 * Empty lines and comments (#) are ignored. Only its owner may have read access.
 *
 * Errors name file and line, and never quote the contents.
 */
const MAX_FILE_BYTES = 64 * 1024;

/** At least one key, in the order of the file. Throws OverlaydError. */
export function readKeyringFile(path: string): SecretKey[] {
  const keys: SecretKey[] = [];
  for (const { text, where } of keyringFile(path).lines()) {
    const key = parseKey(text, where);
    const twin = keys.find(({ fingerprint }) => fingerprint === key.fingerprint);
    if (twin !== undefined) throw invalid(where, 'this key is in the file twice', 'Delete one of the lines.');
    keys.push(key);
  }
  if (keys.length === 0) {
    throw invalid(path, 'the file contains no key', 'Create one with "openssl rand -base64 32".');
  }
  if (keys.length > RING_MAX / 2) {
    throw invalid(
      path,
      `${keys.length} keys, more than ${RING_MAX / 2}`,
      'Remove keys that are no longer in use.',
    );
  }
  return keys;
}

/** Parses one base64 key. Throws OverlaydError, which does not quote it. */
export function parseKey(text: string, where: string): SecretKey {
  const bytes = Buffer.from(text, 'base64');
  // Node ignores invalid base64 characters, so accept only text that survives a round trip.
  if (bytes.toString('base64').replaceAll('=', '') !== text.replaceAll('=', ''))
    throw invalid(where, 'not valid base64', 'Create keys with "openssl rand -base64 32".');
  if (![16, 24, 32].includes(bytes.length)) {
    throw invalid(
      where,
      `a key must have 16, 24 or 32 bytes, this one has ${bytes.length}`,
      'Create keys with "openssl rand -base64 32".',
    );
  }
  return new SecretKey(bytes, sha256);
}

function keyringFile(path: string): OperatorFile {
  return new OperatorFile(path, {
    code: 'KEYRING',
    what: 'the keyring',
    maxBytes: MAX_FILE_BYTES,
    forbidden: 0o077,
    unreadableHint: (errno) =>
      errno === 'ENOENT'
        ? `Create it: (umask 077; openssl rand -base64 32 > ${path})`
        : 'Run as the owner of the file, or as root.',
    exposed: (mode) => ({
      message: `is readable by other users (mode ${mode.toString(8).padStart(4, '0')})`,
      hint: `Run "chmod 600 ${quoted(path)}", and replace the keys if others may have read them.`,
    }),
    noFileHint: 'Use a file with one key per line.',
    tooLargeHint: 'Use one key per line.',
  });
}

function invalid(where: string, message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_KEYRING_INVALID', `${where}: ${message}`, { hint, exitCode: 2 });
}
