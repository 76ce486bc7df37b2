/** What an operator may order about keys of hosts, whatever others say of his host. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { IdentityControl } from '../../../../agent/cluster/identity/identity-control.ts';
import { RevocationFile } from '../../../../agent/cluster/identity/revocation-file.ts';
import { monotonicMs } from '../../../../agent/platform/base/clock.ts';
import type { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { toHex } from '../../../../proto/bytes.ts';
import { encodeNotice } from '../../../../proto/state/wire/messages.ts';
import { signRevocation } from '../../../../proto/state/trust/revocation.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { encodeVtep, vtepKey } from '../../../../proto/state/values/vtep.ts';
import { testSeed } from '../../../seed.ts';
import { Cluster } from '../../../proto/state/cluster.ts';
import { fakeSigner } from '../../../proto/state/fake-identity.ts';
import { recordingLog } from '../../recording-log.ts';

const keyHexOf = (name: string): string => toHex(fakeSigner(name).publicKey);

/** Hosts a, b and c that know each other, with the control of a's keys. */
function hosts(directory: string): { cluster: Cluster; control: IdentityControl } {
  const cluster = new Cluster(testSeed());
  for (const name of ['a', 'b', 'c']) {
    const addr = { ip: '192.0.2.7', port: 4789 };
    cluster.start(name).put(cluster.now, 0, TABLE.vtep, vtepKey(name), encodeVtep(addr));
  }
  cluster.meet();
  cluster.run(3_000);
  const { log } = recordingLog();
  const control = new IdentityControl({
    self: 'a',
    selfKey: fakeSigner('a').publicKey,
    state: cluster.state('a'),
    swim: { member: () => undefined },
    file: new RevocationFile(directory, log),
    enrolment: {
      cluster: undefined,
      hasRoles: false,
      members: () => new Map(),
      addressOf: () => undefined,
      grantOf: () => undefined,
      droppedHosts: () => [],
      invitedBy: () => [],
      invitations: () => [],
      revoke: () => ({ invited: [], closedInvitations: [] }),
    },
    renewGossipKey: () => true,
    log,
  });
  return { cluster, control };
}

function showThatRevoked(cluster: Cluster, by: string, now: number): void {
  const content = { action: 'revoke', keyHex: keyHexOf('a'), name: 'a', stamp: cluster.wallBase } as const;
  const { bytes } = signRevocation(content, by, fakeSigner(by));
  cluster.state('a').handleMessage(now, '', encodeNotice(bytes));
}

t.beforeEach((test) => {
  const directory = mkdtempSync(join(tmpdir(), 'identity-control-'));
  test.context.directory = directory;
  test.teardown(() => rmSync(directory, { recursive: true }));
});

for (const by of ['stranger', 'c']) {
  void t.test(`a notice by ${by} that this host is revoked forbids it nothing`, async (test) => {
    const { cluster, control } = hosts(test.context.directory as string);
    showThatRevoked(cluster, by, monotonicMs());
    test.equal(control.revokedSelf()?.by, by === 'c' ? 'c' : undefined, 'one by a member is told');
    test.match(control.revoke({ node: 'c' }), { identity: { state: 'revoked' }, gossipKey: 'rotating' });
    test.match(control.revoke({ node: 'c', undo: true }), { identity: { name: 'c' } });
    test.match(control.forget('b'), { identity: { name: 'b' } });
  });
}

void t.test('who obeys a word against himself may say nothing more', async (test) => {
  const { cluster, control } = hosts(test.context.directory as string);
  const word = { action: 'revoke', name: 'a', keyHex: keyHexOf('a'), addr: undefined } as const;
  cluster.state('b').revoke(cluster.now, word);
  cluster.run(1_000);
  for (const order of [() => control.revoke({ node: 'c' }), () => control.forget('c')]) {
    const refusal = test.throws(order) as unknown as OverlaydError;
    test.match(refusal, { code: 'OVL_REVOKED', exitCode: 4 });
  }
});
