/** The check of the firewall rules for mesh ports at the first start on a state directory. */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { Test } from 'tap';
import { IPTABLES_MISSING } from '../../../../agent/overlay/gateway/iptables.ts';
import { checkFirstStart } from '../../../../agent/overlay/ports/first-start.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { samplePath } from '../../../released/samples.ts';
import { recordingLog } from '../../recording-log.ts';

const PORT = { protocol: 'tcp', hostPort: 8080, families: [4] };
const WITH_BACKEND = { ...PORT, shown: [{ ip: '10.55.0.2', port: 80 }] };
const DENIAL = '-p tcp -m tcp --dport 8080 -j DROP';
const REFUSAL = { code: 'OVL_HOST_PORT_RULES', message: `iptables -A DOCKER-USER ${DENIAL}` };

function stateWith(test: Test, port: object, upgrade?: string): string {
  return test.testdir({
    'mesh-ports.json': JSON.stringify({ version: 1, ports: [port] }),
    ...(upgrade !== undefined && { 'upgrade.json': upgrade }),
  });
}

/** `copies` are the rules of the chain OVERLAYD-MESH. */
function start(directory: string, rules: string[] | Error, copies: string[] = []): Promise<void> {
  return checkFirstStart(directory, recordingLog().log, {
    hasOwnChains: (family) => family === 4 && copies.length > 0,
    async rules() {
      if (rules instanceof Error) throw rules;
      return new Map([
        ['filter', new Map([['DOCKER-USER', rules]])],
        ['mangle', new Map([['OVERLAYD-MESH', copies]])],
      ]);
    },
  });
}

const RECORDS = {
  'no record': undefined,
  'a record of copies': '{"version":1,"copiesMeshRules":true}',
  'a damaged record': '{"ver',
};
for (const [title, record] of Object.entries(RECORDS))
  void t.test(`a host with ${title} starts only after its rule is rewritten`, async (test) => {
    const directory = stateWith(test, WITH_BACKEND, record);
    await test.rejects(start(directory, [DENIAL]), REFUSAL);
    await test.rejects(start(directory, [DENIAL]), REFUSAL, 'a refusal is not recorded as a check');
    await test.rejects(start(directory, ['-d 240.0.0.1/32 -j REJECT']), { code: REFUSAL.code });

    await test.resolves(start(directory, ['-p tcp -m conntrack --ctorigdstport 8080 -j DROP']));
    await test.resolves(start(directory, [DENIAL]), 'a later rule prevents no start');
  });

void t.test('rules that close nothing, or that still apply, prevent no start', async (test) => {
  const rules = [
    '-p tcp -m tcp --dport 8080 -j ACCEPT',
    '-p udp -m udp --dport 8080 -j DROP',
    '-p tcp -m multiport --dports 80,8080 -j DROP',
  ];
  await test.resolves(start(stateWith(test, WITH_BACKEND), rules));
});

void t.test('a port that was stored without its backend counts', async (test) => {
  await test.rejects(start(stateWith(test, PORT), [DENIAL]), REFUSAL);
});

void t.test('a copy in the kernel counts on a host that has lost its state', async (test) => {
  const directory = test.testdir();
  await test.rejects(start(directory, [DENIAL], [DENIAL]), REFUSAL);
  await test.resolves(start(directory, [], [DENIAL]), 'the copy of a deleted rule does not count');
});

void t.test('a new host runs no iptables, and is not checked again', async (test) => {
  const directory = test.testdir();
  await test.resolves(start(directory, new Error('iptables was run')));
  writeFileSync(join(directory, 'mesh-ports.json'), JSON.stringify({ version: 1, ports: [WITH_BACKEND] }));
  await test.resolves(start(directory, [DENIAL]));
});

void t.test('rules that cannot be read prevent the start, unless iptables is missing', async (test) => {
  const directory = stateWith(test, WITH_BACKEND);
  await test.rejects(start(directory, new Error('iptables-save failed')), /iptables-save failed/);
  await test.resolves(start(directory, new OverlaydError(IPTABLES_MISSING, 'iptables is not installed')));
});

for (const release of ['762d6c3', 'a1cfed7'] as const)
  void t.test(`the state of ${release} is checked`, async (test) => {
    const directory = test.testdir();
    execFileSync('tar', ['-xzf', samplePath(release, 'state-h1.tgz'), '-C', directory]);
    await test.rejects(start(directory, ['-d 240.0.0.1/32 -j DROP']), { code: REFUSAL.code });
  });
