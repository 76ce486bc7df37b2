/**
 * The log and the doctor name what is cut, and the doctor names containers that have the same name on two
 * hosts.
 */
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { until } from '../../agent/demo/process.ts';
import { DriverHosts, dockerTest } from './driver-hosts.ts';

const LIMIT_MS = 20_000;
const LONG_NAME = `${'long.'.repeat(13)}name`;

dockerTest('nothing is cut or merged silently', async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2 });
  const [here, there] = [hosts.engine(0), hosts.engine(1)];
  await hosts.createNetwork('blue', ['--subnet', '10.55.0.0/16'], ['--opt', 'mesh']);
  const reported = async (index: number, check: string, count: number): Promise<Finding[]> =>
    until(`${count} findings of the check ${check}`, LIMIT_MS, async () => {
      const { stdout } = await hosts.daemon(index).client('doctor', '-o', 'json');
      const findings = (JSON.parse(stdout) as Finding[]).filter((finding) => finding.check === check);
      return findings.length === count && findings;
    });

  const ports = Array.from({ length: 18 }, (_, i) => `--publish=${9000 + 2 * i}:80`);
  await here.run(LONG_NAME, 'blue', { args: ports });
  const texts = ['are not open on other hosts: 9032/tcp, 9034/tcp', `characters of the name of container`];
  await until('the log names both limits', LIMIT_MS, () =>
    texts.every((text) => hosts.daemon(0).log().includes(text)),
  );
  t.match(await reported(0, 'limits', 2), [
    { severity: 'warn', what: texts[0] },
    { severity: 'info', what: LONG_NAME },
  ]);
  await here.docker('rm', '-f', LONG_NAME);
  await reported(0, 'limits', 0);

  const replica = { args: ['--label', 'overlayd.service=web'] };
  await Promise.all(hosts.engines.map((engine) => engine.run('shop-web-1', 'blue', replica)));
  await Promise.all(hosts.engines.map((engine) => engine.run('shop-db-1', 'blue')));
  for (const index of [0, 1])
    t.match(await reported(index, 'duplicate-name', 1), [
      { severity: 'warn', what: /network "blue".*: "shop-db-1" on h1, "shop-db-1" on h2$/ },
    ]);
  await there.docker('rename', 'shop-db-1', 'blog-db-1');
  await reported(0, 'duplicate-name', 0);
});
