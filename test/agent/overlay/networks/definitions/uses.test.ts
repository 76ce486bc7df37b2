import t from 'tap';
import { StoredUses } from '../../../../../agent/overlay/networks/definitions/stored-uses.ts';
import { describeUse } from '../../../../../agent/overlay/networks/definitions/uses.ts';
import type { HostUse } from '../../../../../proto/networks/resolve.ts';
import { recordingLog } from '../../../recording-log.ts';
import { directoryOf } from '../local-host.ts';

const use = (owner: string, endpoints: number): HostUse => {
  return { owner, vni: 7, id: 'ab'.repeat(16), isAttached: false, endpoints, names: [] };
};

void t.test('the uses of an absent host count until it returns, leaves or loses its key', async (test) => {
  const directory = directoryOf(test);
  const names = ['b', 'c', 'd', 'e', 'f'];
  const keys = new Map(names.map((name) => [name, `key ${name}`]));
  let [present, left] = [names, ''];
  const others = {
    present: () => present,
    members: () => [...keys.keys()],
    keyOf: (host: string) => keys.get(host),
    nameOf: () => undefined,
    hasLeft: (host: string) => host === left,
    versionOf: () => '0.9.0',
    capabilitiesOf: (host: string) => (present.includes(host) ? 5 : undefined),
  };
  const all = names.map((name) => use(name, 2));
  const first = new StoredUses(directory, others, 100, recordingLog().log);
  test.same(first.note(all), []);
  first.close();

  present = [];
  const uses = new StoredUses(directory, others, 900, recordingLog().log);
  const absent = () =>
    uses
      .note([])
      .map(({ owner }) => owner)
      .join('');
  test.same(uses.note([]), all, 'they survive a restart');
  test.equal(uses.capabilitiesOf('b'), 5);
  left = 'b';
  test.equal(absent(), 'cdef', 'b has left');
  keys.delete('c');
  test.equal(absent(), 'def', 'c was removed');
  keys.set('d', 'new key');
  test.equal(absent(), 'ef', 'd was reinstalled');
  keys.set('g', 'key e').delete('e');
  present = ['f', 'g'];
  test.equal(absent(), '', 'e was renamed, and f has returned without containers');
  test.same(uses.unknownHosts(100), ['d'], 'a member that was never seen may use an older network');
  test.same(uses.unknownHosts(101), []);
  uses.close();
});

void t.test('the last capabilities of a host are stored, also if no record has changed', async (test) => {
  const directory = directoryOf(test);
  let capabilities: number | undefined = 1;
  const others = {
    present: () => ['b'],
    members: () => ['b'],
    keyOf: () => 'key',
    nameOf: () => undefined,
    hasLeft: () => false,
    versionOf: () => '0.9.0',
    capabilitiesOf: () => capabilities,
  };
  const first = new StoredUses(directory, others, 100, recordingLog().log);
  first.note([]);
  capabilities = 2;
  first.noteCapabilities();
  capabilities = undefined;
  first.noteCapabilities();
  test.equal(first.capabilitiesOf('b'), 2, 'they outlast the membership');

  capabilities = 3;
  first.close();
  test.equal(new StoredUses(directory, others, 900, recordingLog().log).capabilitiesOf('b'), 3);
});

void t.test('uses in words', async (test) => {
  const base = { host: 'b', names: [], attached: false, away: false };
  test.equal(describeUse(base), 'b: joined');
  test.equal(describeUse({ ...base, attached: true, away: true }), 'b: attached, currently unreachable');
  test.equal(
    describeUse({ ...base, endpoints: 3, names: ['web 10.43.0.2', 'db'] }),
    'b: 3 endpoints (web 10.43.0.2, db, …)',
  );
  test.equal(describeUse({ ...base, endpoints: 1, names: ['web'] }), 'b: 1 endpoint (web)');
});
