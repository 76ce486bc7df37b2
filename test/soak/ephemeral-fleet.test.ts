/** Real daemons as an autoscaling group: many instances in turn, and many at once. */
import { setPriority } from 'node:os';
import tap from 'tap';
import { interfacesOf } from '../netns/attached.ts';
import { EphemeralGroup } from '../netns/ephemeral-group.ts';
import { netnsTest } from '../netns/guard.ts';
import { reaches } from '../netns/kubernetes-nodes.ts';

tap.setTimeout(1_800_000);

netnsTest('60 workers in turn join, run a container and vanish, on a /24', ['ping'], async (t) => {
  const group = await EphemeralGroup.open(t);
  const server = await group.attach(group.permanent);
  for (let count = 0; count < 60; count++) {
    const worker = await group.addWorker();
    await reaches((await group.attach(worker)).namespace, server.ip);
    worker.host.ip('link', 'set', 'eth0', 'down');
    await worker.stop('SIGKILL');
  }
  await group.hasMembers([]);
  await group.ownAll([], 256n);
  t.same(
    interfacesOf(server.namespace),
    ['eth0'],
    'all addresses are free, and the permanent host keeps its container',
  );
});

netnsTest('30 hosts that join and attach at once all succeed at the first try', [], async (t) => {
  const group = await EphemeralGroup.open(t, { subnet: '10.44.0.0/20', timeout: '10m' });
  // All daemons share the processors of one machine, which the only issuer would not in a real cluster.
  setPriority(group.permanent.process.pid, -15);
  const workers = [];
  // The daemons start one by one, so that the joins and not the starts compete for the processors.
  while (workers.length < 30) workers.push(await group.start([]));
  const ips = await Promise.all(
    workers.map(async (worker) => {
      const { status, stderr } = await worker.client('join', group.token);
      if (status !== 0) throw new Error(`${worker.host.name} has not joined: ${stderr}`);
      await worker.ready(1);
      return (await group.attach(worker)).ip;
    }),
  );
  t.equal(new Set(ips).size, 30, 'all addresses differ');
});
