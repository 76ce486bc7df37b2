/** `overlayd wait --for service=NAME` against the real API server with chosen listings. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { listingsApi } from '../../../../agent/inspect/listings/api.ts';
import { serviceCondition } from '../../../../agent/inspect/status/cli/service-condition.ts';
import { servicesApi } from '../../../../agent/overlay/services/api.ts';
import type { Service } from '../../../../agent/overlay/services/schemas.ts';
import { ApiClient } from '../../../../agent/platform/api/client.ts';
import { route } from '../../../../agent/platform/api/route.ts';
import type { Route } from '../../../../agent/platform/api/route.ts';
import { startApi } from '../../../../agent/platform/api/server.ts';
import { scratchDirectory, silentLog } from '../../platform/api/fake-view.ts';
import { inProcess } from '../../platform/cli/overlayd.ts';

function db(...states: string[]): Service[] {
  const members = states.map((state) => ({
    container: 'db-1',
    host: 'b',
    alive: state !== 'gone',
    state,
    addresses: [],
    ports: [],
  }));
  return [{ network: 'shop', name: 'db', members }];
}

async function serve(t: Test, local: Service[], more: readonly Route[]): Promise<string> {
  const directory = scratchDirectory();
  const socket = join(directory, 'overlayd.sock');
  const api = await startApi([route(servicesApi.show, () => local), ...more], socket, silentLog);
  t.teardown(async () => {
    await api.close();
    rmSync(directory, { recursive: true });
  });
  return socket;
}

void tap.test('the states in which a container takes connections', async (t) => {
  let rows: Service[] = [];
  const client = new ApiClient(
    await serve(t, [], [route(listingsApi.services, () => ({ rows, missing: [] }))]),
  );
  const condition = serviceCondition('db');
  for (const state of ['starting', 'unhealthy', 'paused', 'draining', 'gone']) {
    rows = db(state);
    t.notOk(await condition.holds(client), state);
    t.match(condition.advice?.(), `"db-1" on b is ${state}.`);
  }
  rows = db();
  t.notOk(await condition.holds(client), 'a name without containers');
  for (const state of ['running', 'healthy']) {
    rows = db('unhealthy', state);
    t.ok(await condition.holds(client), state);
  }
  t.ok(await serviceCondition('db', 'shop').holds(client));
  t.notOk(await serviceCondition('db', 'blog').holds(client));
});

void tap.test('the command asks until the condition holds', async (t) => {
  const answers = [[], db('starting'), db('healthy')];
  const socket = await serve(
    t,
    [],
    [route(listingsApi.services, () => ({ rows: answers.shift()!, missing: [] }))],
  );
  const done = await inProcess(['wait', '--for', 'service=db', '--timeout', '5m', '--socket', socket]);
  t.strictSame([done, answers], [{ status: 0, stdout: '', stderr: '' }, []]);
});

void tap.test('hosts that could not be asked are named', async (t) => {
  const missing = [{ network: 'shop', reason: 'no-answer', message: 'b did not answer.' }];
  const client = new ApiClient(
    await serve(t, [], [route(listingsApi.services, () => ({ rows: [], missing }))]),
  );
  const condition = serviceCondition('db');
  t.notOk(await condition.holds(client));
  t.match(condition.advice?.(), /No container named "db".*incomplete: b did not answer/);
});

void tap.test('usage errors', async (t) => {
  for (const line of ['--for service', '--for service=', '--for service=a/b', '--for ready --network shop'])
    t.match(await inProcess(['wait', ...line.split(' ')]), { status: 2, stderr: /service=NAME/ }, line);
});
