/**
 * Follows the policy guide with an application whose connections are older than the audit: a pool
 * of PostgreSQL connections, and a subscriber of Redis that only listens.
 */
import { chownSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { run, until } from '../../../../agent/clients/demo/process.ts';
import { flowsApi } from '../../../../agent/inspect/flows/api.ts';
import { MAIN } from '../../../agent/platform/cli/overlayd.ts';
import { DocumentedCommands } from '../../../docker/documented.ts';
import { attach } from '../../support/datapath/fast-path-hosts.ts';
import { netnsTest } from '../../support/guard.ts';
import { createPoliced, startPolicyBed } from '../../support/overlay/policy-bed.ts';
import { WAIT_MS, apiOf } from '../../support/cluster/tokens.ts';

/** PostgreSQL refuses to run as root. */
const NOBODY = 65_534;
const AS_NOBODY = ['unshare', '--ipc', 'setpriv', `--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups'];
const POOL_SIZE = 4;

/** Debian keeps the server's programs in a directory for each version. */
function postgres(program: string): string {
  return join('/usr/lib/postgresql', readdirSync('/usr/lib/postgresql').at(-1)!, 'bin', program);
}

netnsTest(
  'the steps of the policy guide keep running connections',
  ['iptables', 'pg_ctlcluster', 'redis-server'],
  async (t) => {
    const data = mkdtempSync(join(tmpdir(), 'overlayd-postgres-'));
    t.teardown(() => rmSync(data, { recursive: true, force: true, maxRetries: 5 }));
    chownSync(data, NOBODY, NOBODY);
    const bed = await startPolicyBed(t, 2);
    const [a, b] = [bed.daemons[0]!, bed.daemons[1]!];
    await createPoliced(a, 'shop', 84, 'off');
    const [db, cache] = [await attach(a, 'db', 'shop'), await attach(b, 'cache', 'shop')];
    const [api, worker, idle] = [
      await attach(b, 'api', 'shop'),
      await attach(a, 'worker', 'shop'),
      await attach(b, 'idle', 'shop'),
    ];

    const shell = `cd ${data} && ${postgres('initdb')} -N -U app -A trust . && echo 'host all all all trust' >>pg_hba.conf &&
    exec ${postgres('postgres')} -D . -h '*' -k . -c dynamic_shared_memory_type=mmap`;
    const server = db.place.spawn([...AS_NOBODY, 'sh', '-c', shell]);
    const redis = cache.place.spawn([
      'redis-server',
      '--protected-mode',
      'no',
      '--save',
      '',
      '--tcp-keepalive',
      '0',
    ]);
    await until('both servers are ready', 3 * WAIT_MS, () =>
      [server, redis].every((each) => /ready to accept conn/i.test(each.log())),
    );
    const query = String.raw`select pg_sleep(0.2);\n\\shell echo done :client_id >&2`;
    const pool = api.place.spawn([
      'sh',
      '-c',
      `printf '${query}\\n' | exec ${postgres('pgbench')} -n -f - -c ${POOL_SIZE} -T 900 -h ${db.ips[0]} -U app postgres`,
    ]);
    const subscribe = (place: typeof api.place, address: string, channel: string) =>
      place.spawn(['stdbuf', '-oL', 'redis-cli', '-h', address, 'subscribe', channel]);
    const subscribers = [
      subscribe(worker.place, cache.ips[1]!, 'jobs'),
      subscribe(idle.place, cache.ips[0]!, 'rare'),
    ];
    await until('both clients have subscribed', WAIT_MS, () =>
      subscribers.every((each) => each.log().includes('subscribe')),
    );
    const publish = (channel: string, message: string) =>
      cache.place.exec(['redis-cli', 'publish', channel, message]);
    const works = async (message: string): Promise<void> => {
      const queries = (client: number): number => pool.log().split(`done ${client}`).length;
      const before = Array.from({ length: POOL_SIZE }, (_, client) => queries(client));
      await publish('jobs', message);
      await until(`the subscriber gets "${message}"`, WAIT_MS, () => subscribers[0]!.log().includes(message));
      await until('each connection of the pool works', WAIT_MS, () =>
        before.every((count, client) => queries(client) > count + 1),
      );
    };
    const logs = (...wanted: string[]) =>
      until(`the log has ${wanted.join(' and ')}`, WAIT_MS, async () => {
        const { rows } = await apiOf(a).ask(flowsApi.flows);
        const texts = rows.map(
          ({ from, to, port, verdict, answered }) =>
            `${from.name} > ${to.name}:${port} ${verdict} ${answered}`,
        );
        return wanted.every((text) => texts.includes(text));
      });
    await works('before');

    /** Types the first command of a step. */
    const type = async (heading: string) => {
      const [, line] = new DocumentedCommands('docs/guides/policy.md', heading).prompted()[0]!;
      const overlayd = `overlayd() { OVERLAYD_SOCKET=${a.socket} ${process.execPath} ${MAIN} "$@"; }`;
      const result = await run(
        ['bash', '-o', 'pipefail', '-c', `${overlayd}; cd ${data}; ${line}`],
        3 * WAIT_MS,
      );
      t.equal(result.status, 0, result.stderr);
      return result;
    };
    await type('1. Log the traffic');
    await works('the only message of the audit');
    await logs('api > db:5432 audited 1', 'worker > cache:6379 audited 1');
    t.match(await type('3. Let overlayd write the rules'), {
      stderr: /let nothing in to api, idle, worker. The log lacks a connection that has sent nothing/,
    });
    t.match(await type('4. Store the rules'), {
      stdout: /cache: overlayd.allow \+worker:6379\ndb: overlayd.allow \+api:5432\n/,
    });
    await type('5. Enforce the rules');
    await works('under deny');

    await publish('rare', 'too late');
    await logs('idle > cache:6379 denied 0');
    t.notMatch(
      subscribers[1]!.log(),
      'too late',
      'a connection that was silent during the audit is cut, and logged',
    );
    await Promise.all([pool.stop('SIGKILL'), server.stop('SIGQUIT')]);
  },
);
