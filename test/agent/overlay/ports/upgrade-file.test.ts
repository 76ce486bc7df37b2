/** Which hosts copy the firewall rules that were written for the mesh ports of 0.3.0. */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { Test } from 'tap';
import type { Saved } from '../../../../agent/overlay/gateway/saved-rules.ts';
import { readUpgrade } from '../../../../agent/overlay/ports/upgrade-file.ts';
import { samplePath } from '../../../released/samples.ts';
import type { Release } from '../../../released/samples.ts';

type Tables = Record<string, Record<string, string[]>>;

const REBOOTED: Tables = {};
const RUNNING: Tables = { mangle: { OVERLAYD: [] } };
const WITH_COPY: Tables = { mangle: { OVERLAYD: [], 'OVERLAYD-MESH': [] } };
const WITH_VIRTUAL_IP: Tables = { ...RUNNING, filter: { 'DOCKER-USER': ['-d 240.0.0.1/32 -j DROP'] } };

function unpack(directory: string, release: Release, archive = 'state-h1.tgz'): string {
  execFileSync('tar', ['-xzf', samplePath(release, archive), '-C', directory]);
  return directory;
}

async function copies(directory: string, tables: Tables | Error): Promise<boolean> {
  const rules = async (): Promise<Saved> => {
    if (tables instanceof Error) throw tables;
    return new Map(Object.entries(tables).map(([name, chains]) => [name, new Map(Object.entries(chains))]));
  };
  const kernel = { hasHostLink: () => tables !== REBOOTED, rules };
  return (await readUpgrade(directory, { warn: () => undefined }, kernel)).copiesMeshRules;
}

/** The decision must also hold at the next start, whatever the kernel has then. */
async function check(sub: Test, directory: string, tables: Tables | Error, expected: boolean): Promise<void> {
  sub.equal(await copies(directory, tables), expected);
  writeFileSync(join(directory, 'epoch'), '1\n');
  writeFileSync(join(directory, 'mesh-ports.json'), '{"version":1,"ports":[]}');
  if (expected) writeFileSync(join(directory, 'own-subnets.json'), '{"version":1,"subnets":[]}');
  sub.equal(await copies(directory, expected ? RUNNING : WITH_COPY), expected, 'the decision is stored');
}

void t.test('a new host makes no copies', (sub) => check(sub, sub.testdir(), REBOOTED, false));

void t.test('a host that has lost its state keeps the copies that its kernel has', (sub) =>
  check(sub, sub.testdir(), WITH_COPY, true),
);

for (const release of ['b89a200', '44cb0b2', '23de7d0', '762d6c3'] as const)
  void t.test(`a host of ${release} makes copies`, (sub) =>
    check(sub, unpack(sub.testdir(), release), RUNNING, true),
  );

const AFTER_0_4_0: Record<string, [tables: Tables | Error, expected: boolean, archive?: string]> = {
  'makes no copies if it has needed none': [RUNNING, false],
  'keeps its copies': [WITH_COPY, true],
  'makes copies if a rule names the virtual IP': [WITH_VIRTUAL_IP, true],
  'with mesh ports makes copies after a reboot': [REBOOTED, true],
  'with mesh ports makes copies if iptables fails': [new Error('iptables-save failed'), true],
  'without mesh ports makes no copies after a reboot': [REBOOTED, false, 'closed/state-h1.tgz'],
};
for (const [title, [tables, expected, archive]] of Object.entries(AFTER_0_4_0))
  void t.test(`a host of 0.4.0 ${title}`, (sub) =>
    check(sub, unpack(sub.testdir(), 'a1cfed7', archive), tables, expected),
  );

void t.test('a host makes copies after a downgrade to 0.3.0', async (sub) => {
  const directory = sub.testdir();
  sub.equal(await copies(directory, REBOOTED), false);
  await check(sub, unpack(directory, '762d6c3'), RUNNING, true);
});

void t.test('a damaged record does not end existing copies', (sub) =>
  check(sub, unpack(sub.testdir({ 'upgrade.json': '{"ver' }), 'a1cfed7'), WITH_COPY, true),
);
