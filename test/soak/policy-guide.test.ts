/**
 * Runs the commands of the guide "Network policy" against a Compose application on two hosts, and prints
 * their output. With OVERLAYD_PICTURES=DIRECTORY it also takes the picture of the map for the guide.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { until } from '../../agent/clients/demo/process.ts';
import { bareHostsProblem, promptedCommands, shell, startBareHosts } from '../docker/bare-hosts.ts';
import { prepareDeploying, sshProblem } from '../docker/bare-ssh.ts';
import { NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { browserFor } from '../netns/support/inspect/pages.ts';
import { tokenIn } from '../netns/support/cluster/tokens.ts';

const PICTURES = process.env['OVERLAYD_PICTURES'];
const SETTLE_MS = 180_000;
const ONLY_SUCCESSES = /^(\S+ ok\n)+$/;

/**
 * The commands whose output depends on traffic or gossip. They are repeated until they print what the guide
 * shows.
 */
const PROMISED = new Map([
  [
    'overlayd flows',
    /^(?=[^]*outside.* 80\/tcp)(?=([^]*web.*api.* 3000\/tcp){2})(?=[^]*api.*db.* 5432\/tcp)(?=([^]*cache.* 6379\/tcp){2})/,
  ],
  ['cat rules.yaml', /db:\s+labels:\s+overlayd\.allow: '?api:5432'?\n/],
  ['overlayd policy ls shop', /db.1 .* api:5432 \(1\) \[stored: db\]/],
  ['overlayd flows --denied --since 1h', /^(?![^]*audited)/],
]);

/** A server on `port` that fetches a page from each of `peers` once a second, and logs each failure. */
function service(port: number | undefined, ...peers: readonly string[]): object {
  const fetches = peers.map(
    (peer) => `busybox timeout 5 wget -qO /dev/null http://${peer}/ && echo ok || echo failed ${peer};`,
  );
  const serve =
    port === undefined ? '' : `mkdir -p /www; echo ok >/www/index.html; httpd -p ${port} -h /www;`;
  const command = ['sh', '-c', `${serve} while sleep 1; do :; ${fetches.join(' ')} done`];
  return { image: 'busybox', command, stop_grace_period: '1s' };
}

const APPLICATION = {
  name: 'shop',
  'x-hosts': ['b'],
  services: {
    web: { ...service(80, 'api:3000'), ports: ['8080:80'], 'x-hosts': ['a', 'b'] },
    api: service(3000, 'db:5432', 'cache:6379'),
    db: { ...service(5432), 'x-hosts': ['a'] },
    cache: service(6379),
    writer: service(undefined, 'cache:6379'),
  },
};

rootTest(
  'from an open network to the mode deny',
  bareHostsProblem() ?? missing(['chromium', 'curl']) ?? composeProblem([NEWEST_COMPOSE]) ?? sshProblem(),
  async (t) => {
    const hosts = await startBareHosts(t);
    const { a, b } = hosts;
    await prepareDeploying(hosts, NEWEST_COMPOSE);
    writeFileSync(join(a.directory, 'compose.yaml'), stringify(APPLICATION));
    for (const host of [a, b]) await shell(host, 'apt install ./overlayd_*.deb');
    await shell(b, `overlayd join ${tokenIn(await shell(a, 'overlayd init'))}`);
    await shell(a, 'overlayd deploy --yes');
    const visitor = a.host.testbed.addHost();
    const visit = ['curl', '-sS', '-m', '5', `http://${a.host.ipv4}:8080/`];
    visitor.spawn(['sh', '-c', `for i in $(seq 1200); do ${visit.join(' ')}; sleep 1; done`]);

    const logs = async (since: string): Promise<string> => {
      const read = `for id in $(docker ps -q); do docker logs -t --since ${since} $id 2>&1; done`;
      return (await shell(a, read)) + (await shell(b, read));
    };
    const started = async (): Promise<string> => {
      const read = 'docker inspect -f "{{.Id}} {{.State.StartedAt}}" $(docker ps -q)';
      return (await shell(a, read)) + (await shell(b, read));
    };
    const before = await started();
    const unused = new Set(PROMISED.keys());
    let enforcedAt = '';
    for (const [name, line] of promptedCommands('docs/guides/policy.md')) {
      const promised = PROMISED.get(line) ?? /^/;
      unused.delete(line);
      if (line.endsWith('--policy deny')) {
        // The first requests may have preceded their servers.
        await until('the application works', SETTLE_MS, async () => ONLY_SUCCESSES.test(await logs('10s')));
        enforcedAt = new Date().toISOString();
      }
      let output = '';
      await until(line, SETTLE_MS, async () => {
        // The test does not wait an hour.
        output = await shell(hosts[name], `{ ${line.replace('--since 1h', '--since 15s')}; } 2>&1`);
        return promised.test(output);
      }).catch((error: unknown) => {
        throw new Error(`${line}: expected ${promised}, but got: ${output}`, { cause: error });
      });
      t.comment(`${name}# ${line}\n${output}`);
    }
    t.strictSame([...unused], [], 'the guide has a command for each promise');

    t.equal(await started(), before, 'no container was recreated or restarted');

    const intrusion =
      'overlayd compose exec -T writer busybox timeout 4 wget -qO- http://db:5432/ || echo blocked';
    t.match(await shell(a, intrusion), 'blocked', 'a connection without a rule does not open');
    t.match((await visitor.exec(visit)).stdout, 'ok', 'the published port answers');
    t.match(
      await logs(enforcedAt),
      ONLY_SUCCESSES,
      `no request has failed since ${enforcedAt}, when deny was set`,
    );

    const link = /^page +(\S+)$/m.exec(await shell(a, 'overlayd status'))![1]!;
    const tab = await browserFor(t, (argv) => a.host.inside(argv)).open(link.replace('#', '?map#'));
    await tab.look({ width: 1_000, height: 900, scale: 1.5 });
    await tab.shows('#map-legend', /^allowed: \d+\s+× denied: 1$/);
    await tab.click('.map-chip.denied');
    await tab.shows('.map-fixes code', '{"db": {labels: {overlayd.allow: "writer:5432"}}}');
    if (PICTURES === undefined) return;
    const clip = await tab.value<object>(`{
      const { top, height } = document.getElementById('map').getBoundingClientRect();
      ({ x: 8, y: top + scrollY - 12, width: 984, height: height + 28, scale: 1 });
    }`);
    writeFileSync(join(PICTURES, 'policy-map.png'), await tab.screenshot({ format: 'png', clip }));
  },
);
