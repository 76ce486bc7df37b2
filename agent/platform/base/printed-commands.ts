/**
 * Finds the commands in a message, so that the output never breaks one across lines.
 *
 * A message puts a command in double quotes. A fix may also end with a command, which is then the whole text
 * or follows a colon, and has no full stop.
 */

const PROGRAMS =
  'overlayd|docker(?:-compose)?|podman|kubectl|helm|systemctl|journalctl|networkctl|nmcli|ufw|firewall-cmd|nft|' +
  'ip6?tables(?:-[a-z]+)*|ip|tc|ss|ethtool|sysctl|modprobe|ulimit|chmod|chown|mkdir|mv|rm|echo|printf|apt(?:-get)?|' +
  'groupadd|npm|semodule|update-alternatives';
const COMMAND = new RegExp(
  `"((?:${PROGRAMS}) [^"\\n]*)"|(?<=^|: )((?:${PROGRAMS}) (?:(?!\\. [A-Z]).)*[^.\\n])$`,
  'gm',
);

export interface PrintedCommand {
  readonly command: string;
  /** The position of the command in the text. */
  readonly index: number;
}

export function commandsIn(text: string): PrintedCommand[] {
  return Array.from(text.matchAll(COMMAND), ({ 1: quoted, 2: bare = '', index }) =>
    quoted === undefined ? { command: bare, index } : { command: quoted, index: index + 1 },
  );
}
