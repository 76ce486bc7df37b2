/** The option `host-source=gateway` in a cluster with a host of an older release, which does not know it. */
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { AttachClient, addNamespace, startHost } from '../netns/attached.ts';
import { allKnown, testbedFor } from '../netns/cluster.ts';
import { rootTest } from '../netns/guard.ts';
import { published, seenAs, serve, untilSeenAs } from '../netns/host-source.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

/** 0.4.0 is the first release that returns replies for the gateway address to another host. */
const RELEASES = { '0.4.0': 'a1cfed7', '0.7.0': '176d79d' } as const;
const [GATEWAY, PORT] = ['10.55.0.1', 8000];
const LIMIT_MS = 60_000;

for (const [version, release] of Object.entries(RELEASES))
  rootTest(
    `a host of ${version} keeps the option and its own behaviour`,
    testbedProblem()?.message ?? buildProblem(release),
    async (t) => {
      const program = buildRelease(release);
      const { testbed, daemons } = testbedFor(t);
      const current = await startHost(testbed.addHost());
      const old = await startHost(testbed.addHost(), { program });
      daemons.push(current, old);
      await Promise.all(daemons.map((daemon) => allKnown(daemon, 2)));
      const subnets = ['--subnet', '10.55.0.0/16', '--subnet', 'fd55::/64'];
      await current.json('networks', 'create', 'blue', ...subnets, '--opt', 'mesh');
      await current.json('networks', 'update', 'blue', '--opt', 'host-source=gateway');

      const web = addNamespace(old.host, 'web');
      await until('the older host attaches a container', LIMIT_MS, () =>
        new AttachClient(old.socket).attach(web, { ports: published(PORT) }).catch(() => undefined),
      );
      await serve(web);
      t.equal(await seenAs(old.host, '127.0.0.1', PORT), old.host.ipv4);
      // The other host is still opening the port, and its proxy uses the gateway only after the NAT rule.
      await untilSeenAs(GATEWAY, current.host, '127.0.0.1', PORT);
      t.equal(await seenAs(current.host, '127.0.0.1', PORT), GATEWAY, 'its container replies to the gateway');
      t.equal(await seenAs(current.host, current.host.ipv6, PORT), 'fd55::1');

      await old.json('networks', 'update', 'blue', '--opt', 'guard=strict');
      const shown = await until('the update arrives', LIMIT_MS, async () => {
        const { stdout } = await current.client('networks', 'inspect', 'blue');
        return stdout.includes('guard=strict') ? stdout : undefined;
      });
      t.match(shown, 'host-source=gateway', "the older host's update keeps the option");
    },
  );
