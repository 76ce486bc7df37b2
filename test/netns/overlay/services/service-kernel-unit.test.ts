/** The connections that the kernel has opened to a virtual IP survive each restart of the shipped unit. */
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../../../agent/clients/demo/process.ts';
import { servicesApi } from '../../../../agent/overlay/services/api.ts';
import { buildRelease } from '../../../released/build.ts';
import { PREVIOUS } from '../../../released/samples.ts';
import { testbedFor } from '../../support/cluster.ts';
import {
  ServiceClient,
  checkShares,
  serveName,
  untilBackends,
  untilNoConnections,
} from '../../support/overlay/service-client.ts';
import { UNIT_RIGHTS } from '../../support/hosts/systemd-service.ts';
import { MAIN, WAIT_MS } from '../../support/cluster/tokens.ts';
import { LOGGED, startUnitCluster, unitTest } from '../../support/hosts/unit-hosts.ts';
import type { UnitHost } from '../../support/hosts/unit-hosts.ts';

tap.setTimeout(900_000);

const BOTH = ['near', 'far'];

async function whileFrozen<T>(unit: UnitHost, work: () => Promise<T>): Promise<T> {
  const pids = await unit.daemonPids();
  await unit.must('kill', '-s', 'STOP', ...pids);
  try {
    await until('all threads of the daemon are stopped', WAIT_MS, async () =>
      /^[T\s]+$/.test(await unit.must('ps', '-L', '-p', pids.join(), '-o', 'state=')),
    );
    return await work();
  } finally {
    await unit.must('kill', '-s', 'CONT', ...pids);
  }
}

unitTest("the kernel's connections keep their backends under the unit", async (t) => {
  const released = buildRelease(PREVIOUS);
  const { testbed } = testbedFor(t);
  const hosts = [testbed.addHost(), testbed.addHost()];
  const [a, b] = (await startUnitCluster(t, hosts, { 'fast-path': 'on' })) as [UnitHost, UnitHost];
  const subnets = ['--subnet', '10.81.0.0/16', '--subnet', 'fd81::/64'];
  await a.overlayd('networks', 'create', 'blue', ...subnets, '--opt', 'encrypted=false');
  const near = await a.attach('blue', 'near', { service: 'web' });
  const far = await b.attach('blue', 'far', { service: 'web' });
  await Promise.all([serveName(near.place, 'near'), serveName(far.place, 'far')]);
  await untilBackends(a.api, BOTH);
  const startClient = async (name: string): Promise<ServiceClient> => {
    const [{ addresses = [] } = {}] = await a.api.ask(servicesApi.show, { parameters: { name: 'web' } });
    return ServiceClient.start((await a.attach('blue', name)).place, addresses);
  };
  let client = await startClient('client');
  t.equal((await a.service.capabilities())[0], UNIT_RIGHTS, 'the daemon lacks CAP_SYS_ADMIN');

  const restart = async (meanwhile?: () => Promise<void>): Promise<void> => {
    await a.beginRestart();
    await meanwhile?.();
    await a.finishRestart();
  };
  /** The core adopts the connections at each event, so each event gets new ones. */
  const survive = (title: string, event: (sub: Test) => Promise<unknown>) =>
    t.test(title, async (sub) => {
      await client.warmUp([a.api, b.api]);
      const names = await whileFrozen(a, () => client.keep());
      checkShares(sub, names, BOTH, 4, 'the kernel opens idle and busy connections');

      await event(sub);
      await untilBackends(a.api, BOTH);
      sub.strictSame(new Set(await client.ask(16)), new Set(BOTH), 'new connections open');
      await client.checkKept(sub, 'afterwards');
      await client.untilFastPath([a.api, b.api]);
      await client.checkKept(sub, "under the next run's programs");
      await client.closeKept(sub);
      await untilNoConnections([near.place, far.place]);
    });

  await survive('kill -9', () => a.service.kill());
  await survive('kill -9 twice', async () => {
    await a.service.kill();
    await a.service.kill();
  });
  await survive('reload', () => a.systemctl('reload'));
  await survive('restart', async (sub) => {
    await restart(async () => checkShares(sub, await client.ask(2), BOTH, 2, 'connections open meanwhile'));
    sub.match(a.log(), LOGGED.takenOver);
    sub.notMatch(a.log(), LOGGED.trouble);
  });
  await survive('kill -9 of the daemon that has taken over', () => a.service.kill());
  await survive('kill -9 of the launcher', async () => {
    a.forgetLog();
    await a.systemctl('kill', '--kill-whom=main', '--signal=KILL');
    await a.finishRestart();
  });
  await survive('stop and start', async () => {
    await a.service.stop();
    await a.service.systemctl('start');
  });

  await a.useProgram(released);
  await restart();
  await untilBackends(a.api, BOTH);
  // The previous release has other virtual IPs, which its containers keep.
  client = await startClient('older-client');
  await survive('an upgrade from the previous release', async () => {
    await a.useProgram(MAIN);
    await restart();
  });
  await survive('kill -9 after the upgrade', () => a.service.kill());
  await survive('kill -9, stop and start', async () => {
    await a.addDropIn('RestartSec=1h');
    await a.must('kill', '-s', 'KILL', ...(await a.daemonPids()));
    await a.untilState('auto-restart');
    await a.service.stop();
    await a.service.systemctl('start');
  });
});
