/** The explanation and the fix that users see for each handshake error (proto/tunnel/interface.ts). */
const SESSION_CAUSES: Readonly<Record<string, readonly [why: string, fix: string]>> = {
  'no answer': [
    'its handshakes get no answer',
    'Check the data path with "overlayd ping". If it answers, check that the network is encrypted on that host too, and see its log.',
  ],
  'no common version': [
    'the two hosts have no version of the tunnel protocol in common',
    'Upgrade the older one, or remove --wire-version.',
  ],
  'no cluster key': [
    'this host holds no cluster key',
    'Set --keyring FILE with the keys of the other hosts; "overlayd keyring ls" shows which keys it has.',
  ],
  'no common cluster key': [
    'the two hosts have no cluster key in common',
    'Compare "overlayd keyring ls" on both; "overlayd keyring add" distributes a key to all hosts.',
  ],
  'identity unknown': [
    'it does not accept the identity of this host',
    'If this host was reinstalled, run "overlayd identities forget" with its name on the other host.',
  ],
  'unusable identity': [
    'its identity key is unusable',
    'Remove the file "identity" (not identities.json) in its --state-dir, restart it, and run "overlayd identities forget" with its name here.',
  ],
  'wrong address': [
    'it sends from a different address than it announces',
    'If there is NAT between the hosts, set --data-path-addr to the address that other hosts see.',
  ],
};

export function sessionCause(error: string, isAcrossRouter = false): readonly [why: string, fix: string] {
  if (error === 'no answer' && isAcrossRouter)
    return [
      'its handshakes get no answer through the router',
      'Run "overlayd doctor" on the other host, and on the relay if there is one.',
    ];
  return SESSION_CAUSES[error] ?? [error, 'See the logs of both hosts.'];
}
