/**
 * Runs the commands and the Compose file of the page "Getting started", in their order, and compares their
 * output with the page.
 */
import tap from 'tap';
import { COMPOSE_2, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { bareHostsProblem, shell, shellOf, startBareHosts } from './bare-hosts.ts';
import { prepareDeploying, sshProblem } from './bare-ssh.ts';
import { TypedPage, underRequests } from './typed-page.ts';

tap.setTimeout(1_200_000);

rootTest(
  'a Compose application on two hosts, with a service, a mesh port, a change and an upgrade',
  bareHostsProblem() ?? missing(['curl', 'script']) ?? composeProblem([COMPOSE_2]) ?? sshProblem(),
  async (t) => {
    const hosts = await startBareHosts(t);
    await prepareDeploying(hosts, COMPOSE_2);
    const page = new TypedPage('docs/getting-started/README.md', {
      a: shellOf(hosts.a),
      b: shellOf(hosts.b),
    });
    const onBoth = (line: string): Promise<string[]> =>
      Promise.all([shell(hosts.a, line), shell(hosts.b, line)]);

    for (const heading of [
      'Create the cluster',
      'Deploy the application',
      'Use the service',
      'Publish a port',
    ])
      await page.follow(t, heading);

    const pages = await underRequests([hosts.a.host, hosts.b.host], () =>
      page.follow(t, 'Change the application'),
    );
    t.strictSame(
      pages.filter((text) => !/^\w{12} says in stock$/.test(text)),
      [],
      'no request fails during the change',
    );

    const daemon = 'systemctl show -p MainPID overlayd';
    const containers = `docker ps -q | xargs -r docker inspect -f '{{.Id}} {{.State.StartedAt}}'`;
    const before = { daemons: await onBoth(daemon), containers: await onBoth(containers) };
    await page.follow(t, 'Upgrade overlayd');
    for (const [index, pid] of (await onBoth(daemon)).entries())
      t.not(pid, before.daemons[index], 'the upgrade restarts the daemon');
    t.strictSame(await onBoth(containers), before.containers, 'the containers keep running');

    await page.follow(t, 'Clean up');
    t.strictSame(await onBoth('docker ps -aq'), ['', ''], 'no container is left');
    t.strictSame([...page.remaining.keys()], [], 'the test has followed all sections');
  },
);
