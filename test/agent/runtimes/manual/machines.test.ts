/** Machines that Docker does not run, as members of services: named once, known after a restart. */
import { readdirSync } from 'node:fs';
import tap from 'tap';
import type { Test } from 'tap';
import { EndpointJournal } from '../../../../agent/overlay/endpoints/endpoint-journal.ts';
import { migrateState } from '../../../../agent/platform/store/migrations/migrate.ts';
import { Machines } from '../../../../agent/runtimes/manual/machines.ts';
import { FakeLinks, memoryStore } from '../../overlay/endpoints/fake-links.ts';
import { recordingLog } from '../../recording-log.ts';

const MAC = 0x02_00_00_00_00_09;

function startRun(t: Test, stateDir: string, said: unknown[], preferences: unknown[] = []): Machines {
  const { log, lines } = recordingLog();
  migrateState(stateDir, log);
  const journal = new EndpointJournal(stateDir);
  t.teardown(() => journal.close());
  t.strictSame(lines, []);
  const links = new FakeLinks();
  links.announced.watch(({ network, mac, info }) => said.push([network, mac, info?.name, info?.aliases]));
  links.announced.watch(({ info }) => preferences.push(info?.role?.prefersSameHost));
  return new Machines({
    self: 'a',
    endpoints: memoryStore(links, { journal }),
    view: {
      ipOwner: (_, ip) =>
        ip === '10.1.0.9' ? { owner: 'a', mac: MAC, held: false, sinceMs: 0, isAssigned: false } : undefined,
    },
    joined: () => [{ id: 'n1', name: 'blue', vni: 7 }],
    checkUse: () => undefined,
  });
}

void tap.test('a machine joins, is known after a restart, and leaves', async (t) => {
  const said: unknown[] = [];
  const stateDir = t.testdir();
  const machines = startRun(t, stateDir, said);
  await machines.join('Web', '10.1.0.9', 'vm');
  await machines.join('api', '10.1.0.9');
  const both = ['n1', '02:00:00:00:00:09', 'vm', ['web', 'api']];
  t.same(said, [['n1', '02:00:00:00:00:09', 'vm', ['web']], both]);
  t.throws(() => machines.join('web', '10.1.0.8'), { code: 'OVL_SERVICE_MEMBERS', exitCode: 5 });
  t.throws(() => machines.join('no name', '10.1.0.9'), { code: 'OVL_USAGE' });
  t.throws(() => machines.join('web', 'nowhere'), { code: 'OVL_USAGE' });

  said.length = 0;
  const restarted = startRun(t, stateDir, said);
  t.same(said, [both]);
  await restarted.leave('web', '10.1.0.9');
  await restarted.leave('api', '10.1.0.9');
  t.same(said.at(-1), ['n1', '02:00:00:00:00:09', undefined, undefined]);
  t.throws(() => restarted.leave('web', '10.1.0.9'), { code: 'OVL_SERVICE_MEMBERS' });
});

void tap.test('a machine keeps its preference until it has left its last service', async (t) => {
  const preferences: unknown[] = [];
  const stateDir = t.testdir();
  await startRun(t, stateDir, [], preferences).join('web', '10.1.0.9', 'vm', 'same-host');
  const restarted = startRun(t, stateDir, [], preferences);
  await restarted.join('api', '10.1.0.9');
  await restarted.leave('web', '10.1.0.9');
  t.strictSame(preferences, [true, true, true, true]);

  await restarted.leave('api', '10.1.0.9');
  await restarted.join('web', '10.1.0.9');
  t.equal(preferences.at(-1), undefined);
});

void tap.test('the machines in the file of a release move into the journal', async (t) => {
  const guests = [{ network: 'n1', mac: '02:00:00:00:00:09', ip: '10.1.0.9', name: 'vm', services: ['web'] }];
  const stateDir = t.testdir({ 'guests.json': JSON.stringify({ version: 1, guests }) });
  for (const run of ['first', 'second']) {
    const said: unknown[] = [];
    startRun(t, stateDir, said);
    t.same(said, [['n1', '02:00:00:00:00:09', 'vm', ['web']]], `the ${run} run announces the machine`);
    t.notOk(readdirSync(stateDir).includes('guests.json'));
  }
});
