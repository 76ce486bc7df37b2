/** The migrations convert each state directory of each release, without the loss of a file or a row. */
import { execFileSync } from 'node:child_process';
import { globSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { EndpointJournal } from '../../agent/overlay/endpoints/endpoint-journal.ts';
import { readEntries } from '../../agent/platform/store/journal.ts';
import { migrateState } from '../../agent/platform/store/migrations/migrate.ts';
import { attachmentSchema } from '../../agent/runtimes/attachments/schemas.ts';
import { diskCalls } from '../agent/platform/store/disk-calls.ts';
import { recordingLog } from '../agent/recording-log.ts';
import { RELEASES, samplePath } from './samples.ts';

/** Their content is in the journal afterwards. */
const CONVERTED = /^(endpoints(\/|$)|namespaces\.json$)/;
const ADDED = ['configured-encryption.json', 'format', 'older-containers.json', 'own-epoch'];

const namesIn = (directory: string): string[] =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' });

for (const release of RELEASES)
  void tap.test(`the state directories of ${release}`, async (t) => {
    const archives = globSync('**/state-*.tgz', { cwd: samplePath(release, '') });
    t.ok(archives.length >= 2);

    for (const archive of archives)
      await t.test(archive, async (sub) => {
        const stateDir = sub.testdir();
        const rows = (): ReturnType<typeof readEntries> => readEntries(join(stateDir, 'docker.jsonl'));
        const keys = (): string[] => rows().map(([kind, key]) => `${kind} ${key}`);
        execFileSync('tar', ['-xzf', samplePath(release, archive), '--no-same-owner', '-C', stateDir]);
        const [namesBefore, keysBefore] = [namesIn(stateDir), keys()];

        const { log, lines } = recordingLog();
        migrateState(stateDir, log);
        sub.strictSame(lines, []);
        sub.strictSame(
          namesIn(stateDir).sort(),
          [...namesBefore.filter((name) => !CONVERTED.test(name)), ...ADDED].sort(),
        );
        sub.strictSame(keys().slice(0, keysBefore.length), keysBefore);
        sub.strictSame(await diskCalls(() => migrateState(stateDir, log)), [], 'no migration runs again');

        const attachments = rows().flatMap(([kind, , row]) =>
          kind === 'attachment' ? attachmentSchema.parse(row) : [],
        );
        const journal = new EndpointJournal(stateDir);
        journal.close();
        sub.equal(journal.invalidCount, 0);
        // Earlier releases have stored no names.
        if (release === '23de7d0')
          for (const { id, workload } of journal.restored)
            sub.ok(workload?.name ?? attachments.find((each) => each.id === id)?.name, `${id} has its name`);
      });
  });
