/** The explanation and the fix that users see for each handshake error (proto/tunnel/interface.ts). */
import { quoted } from '../../platform/base/shell.ts';
import { setting } from '../../platform/base/setting.ts';

const causesWith = (host: string): Record<string, readonly [why: string, fix: string]> => ({
  'no answer': [
    'its handshakes get no answer',
    `Run "overlayd doctor" on ${host}. If it finds nothing, see the log there.`,
  ],
  'no common version': [
    'the two hosts have no version of the tunnel protocol in common',
    // Until 0.10.0: a host of 0.8.0 can be limited to a version that this host does not have.
    `Upgrade the older one. If "wire-version" is set on ${host}, remove it and restart overlayd there.`,
  ],
  'no cluster key': [
    'this host holds no cluster key',
    `Set ${setting('keyring')} to a file with the keys of the other hosts, and restart overlayd.`,
  ],
  'no common cluster key': [
    'the two hosts have no cluster key in common',
    'Compare "overlayd keyring ls" on both; "overlayd keyring add" distributes a key to all hosts.',
  ],
  'identity unknown': [
    'it does not accept the identity of this host',
    'If this host was reinstalled, run "overlayd identities forget HOST" with its name on the other host.',
  ],
  'unusable identity': [
    'its identity key is unusable',
    `Remove the file "identity" (not identities.json) in its state directory, restart it, and run "overlayd identities forget ${host}" here.`,
  ],
  'wrong address': [
    'it sends from a different address than it announces',
    'If there is NAT between the hosts, change its setting "data-path-addr" to the address that other hosts see.',
  ],
});

export function sessionCause(
  error: string,
  host: string,
  isAcrossRouter = false,
): readonly [why: string, fix: string] {
  if (error === 'no answer' && isAcrossRouter)
    return [
      'its handshakes get no answer through the router',
      'Run "overlayd doctor" on the other host, and on the relay if there is one.',
    ];
  return causesWith(quoted(host))[error] ?? [error, 'See the logs of both hosts.'];
}
