/** Keeps a checkout usable without sudo after a command that ran with it. */
import { spawnSync } from 'node:child_process';
import { statSync } from 'node:fs';

/** The rest of .cache/ is only for root's tests, and has root file systems whose owners matter. */
const OUTPUTS = ['node_modules', 'build', '.tap', '.cache/logs', '.cache/npm', '.cache/tools'];

/**
 * Gives the generated files in the current directory to its owner, if that user has called sudo.
 * @returns {void}
 */
export function returnToOwner() {
  const { uid, gid } = statSync('.');
  if (uid === 0 || process.env['SUDO_UID'] !== `${uid}`) return;

  // chown continues after a path that does not exist, and -h makes it follow no symbolic link.
  spawnSync('chown', ['-hR', `${uid}:${gid}`, ...OUTPUTS]);
  spawnSync('chown', ['-h', `${uid}:${gid}`, '.cache']);
}
