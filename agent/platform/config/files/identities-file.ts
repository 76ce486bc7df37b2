import type { IdentityList, ListedIdentity } from '../../../../proto/state/trust/identities.ts';
import { toHex } from '../../../../proto/bytes.ts';
import { KEY_BYTES } from '../../../../proto/signing.ts';
import { OverlaydError } from '../../base/errors.ts';
import { quoted } from '../../base/shell.ts';
import { OperatorFile } from './operator-file.ts';

/**
 * The operator's list of members, one `NAME KEY [admin]` per line: the key in base64 as
 * `overlayd identities ls -o lines` prints it; `admin` allows that host to revoke others. Empty lines and
 * lines that begin with # are ignored.
 *
 * It contains no secret, but decides who is a member, so only its owner may have write access.
 */
const MAX_FILE_BYTES = 16 * 1024 * 1024;
const MAX_NAMES = 65_536;

/** The list by node name. Throws OverlaydError with file and line. */
export function readIdentitiesFile(path: string): IdentityList {
  const listed = new Map<string, ListedIdentity>();
  const names = new Map<string, string>();
  for (const { text, where } of identitiesFile(path).lines()) {
    const [name, identity] = parseLine(text, where);
    if (listed.has(name)) throw invalid(where, `"${name}" is in the file twice`, 'Delete one of the lines.');
    const twin = names.get(identity.keyHex);
    if (twin !== undefined)
      throw invalid(where, `"${name}" has the same key as "${twin}"`, 'Each host needs its own key.');
    if (listed.size >= MAX_NAMES)
      throw invalid(where, `more than ${MAX_NAMES} names`, 'Remove the hosts that no longer exist.');
    listed.set(name, identity);
    names.set(identity.keyHex, name);
  }
  if (listed.size === 0) {
    const hint = 'List the known hosts with "overlayd identities ls -o lines".';
    throw invalid(path, 'the file is empty, so no host could join', hint);
  }
  return listed;
}

function parseLine(text: string, where: string): [name: string, identity: ListedIdentity] {
  const [name = '', key = '', role, ...more] = text.split(/\s+/);
  if (!/^[A-Za-z0-9._-]{1,128}$/.test(name))
    throw invalid(
      where,
      `${JSON.stringify(name)} is not a valid node name`,
      'Write NAME KEY, followed by admin if the host may revoke others.',
    );
  const bytes = Buffer.from(key, 'base64');
  if (bytes.length !== KEY_BYTES || bytes.toString('base64') !== key) {
    const hint = 'A key is 44 characters of base64; "overlayd identities show" on that host prints it.';
    throw invalid(where, `the key of "${name}" is not an Ed25519 public key`, hint);
  }
  if ((role !== undefined && role !== 'admin') || more.length > 0)
    throw invalid(where, `only "admin" may follow the key of "${name}"`, 'Put comments on separate lines.');
  return [name, { keyHex: toHex(bytes), isAdmin: role === 'admin' }];
}

function identitiesFile(path: string): OperatorFile {
  return new OperatorFile(path, {
    code: 'IDENTITIES',
    what: 'the list of identities',
    maxBytes: MAX_FILE_BYTES,
    forbidden: 0o022,
    unreadableHint: () => 'Create it with "overlayd identities ls -o lines" on a host that knows all others.',
    exposed: () => ({
      message: 'is writable by users other than its owner',
      hint: `Check its contents, and run "chmod go-w ${quoted(path)}".`,
    }),
    noFileHint: 'Use a file with one NAME KEY per line.',
    tooLargeHint: 'Use one line per host.',
  });
}

function invalid(where: string, message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_IDENTITIES_INVALID', `${where}: ${message}`, { hint, exitCode: 2 });
}
