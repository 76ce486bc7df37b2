/** Containers' interfaces over a restart, also from a state folder of the first release. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { openDriverStore } from '../../../agent/docker/driver/driver-store.ts';
import { recordingLog } from '../recording-log.ts';

const SPEC = { id: 'e1', ifName: 'ovl1', mac: '02:42:0a:37:00:02', ips: ['10.55.0.2'] };
const RECORD = { ...SPEC, network: 'docker1', overlay: 'n1', claimed: [], sinceMs: 1 };

void tap.test('networks get from it what containers have, and what they took since', (t) => {
  const folder = t.testdir({
    'docker.jsonl': [RECORD, { ...RECORD, sandbox: '/netns/1' }]
      .map((record) => `${JSON.stringify(['endpoint', 'e1', record])}\n`)
      .join(''),
    endpoints: { 'a.json': JSON.stringify({ version: 1, ...SPEC, network: 'n1' }) },
  });
  const { log } = recordingLog();
  const kept = { ...SPEC, network: 'n1', netns: '/netns/1' };
  const first = openDriverStore(folder, log);
  t.strictSame(first.specs(), [kept]);
  t.notOk(existsSync(join(folder, 'endpoints')), 'the copy is of no use any more');
  first.setFloating('e1', ['10.55.0.9']);
  first.setFloating('e2', ['10.55.0.9']);
  // Killed: it was not closed.
  const second = openDriverStore(folder, log);
  t.strictSame(second.specs(), [{ ...kept, floating: ['10.55.0.9'] }]);
  first.close();
  second.close();
  t.end();
});
