/** An autoscaling group of real daemons: instances vanish, return too late, and reuse a name. */
import { rmSync } from 'node:fs';
import tap from 'tap';
import { until } from '../../agent/demo/process.ts';
import { interfacesOf } from './attached.ts';
import { WAIT_MS, finding, partition, stateOf } from './closed-hosts.ts';
import { metricsOf } from './cluster.ts';
import { EphemeralGroup } from './ephemeral-group.ts';
import { netnsTest } from './guard.ts';
import { reaches } from './kubernetes-nodes.ts';

tap.setTimeout(600_000);

netnsTest(
  'one token serves instances that vanish, reuse a name, or outlive their removal',
  ['ping'],
  async (t) => {
    const group = await EphemeralGroup.open(t);
    const { permanent, token } = group;
    const server = await group.attach(permanent);
    t.match(await permanent.client('invite', '--ephemeral'), { status: 2, stderr: /needs --reusable/ });

    const [cutOff, replaced, stopped] = [
      await group.start([]),
      await group.addWorker(),
      await group.addWorker(),
    ];
    t.match(await cutOff.client('join', token), { status: 0 });
    const { identity } = await cutOff.status();
    const [stale] = await Promise.all([group.attach(cutOff), group.attach(replaced)]);
    await reaches(stale.namespace, server.ip);
    t.match((await permanent.client('peers')).stdout, /EPHEMERAL.*\nh2 +\S+ +alive +yes /);
    t.match((await cutOff.client('status')).stdout, /this host is ephemeral/);
    t.match(await cutOff.client('invite'), { status: 4, stderr: /this host is ephemeral/ });

    const others = [permanent.host, replaced.host];
    await stopped.stop();
    partition('add', [cutOff.host], others);
    await replaced.stop('SIGKILL');
    rmSync(stateOf(replaced.host), { recursive: true });
    const successor = await group.start([], { host: replaced.host });
    t.match(await successor.client('join', token), { status: 0, stdout: /^joined cluster/ });
    await group.hasMembers(['h3']);
    await reaches((await group.attach(successor)).namespace, server.ip);
    t.match(await metricsOf(permanent), /^overlayd_ephemeral_removed_hosts_total 3$/m);
    await finding(cutOff, /removal of ephemeral hosts is paused.* no majority/);

    partition('del', [cutOff.host], others);
    await until('h2 has joined with a new key', WAIT_MS, async () => {
      const status = await cutOff.status().catch(() => undefined);
      return status?.ready === true && status.identity !== identity;
    });
    t.same(interfacesOf(stale.namespace), [], 'the container with the lost address is detached');
    t.match(cutOff.log(), /Restart its detached containers: c2/);
    await reaches((await group.attach(cutOff)).namespace, server.ip);
    await group.ownAll(['h2', 'h3'], 256n);
    t.match((await permanent.client('invite', 'ls')).stdout, /yes +open +never +ephemeral hosts/);
  },
);
