import tap from 'tap';
import { until } from '../../../../agent/demo/process.ts';
import { containerSchema } from '../../../../agent/docker/client/schemas.ts';
import { ContainerDetails } from '../../../../agent/docker/watcher/container-details.ts';
import { recordingLog } from '../../recording-log.ts';

void tap.test('aliases beyond the limit are logged once and reported by the doctor', async (t) => {
  const { log, lines } = recordingLog();
  const Aliases = Array.from({ length: 270 }, (_, i) => `site-${i}`);
  const Name = `proxy.${'x.'.repeat(40)}test`;
  const inspected = containerSchema.parse({
    State: { Pid: 7 },
    NetworkSettings: { SandboxKey: '/run/docker/netns/1', Networks: { blue: { NetworkID: 'n1', Aliases } } },
  });
  let inspections = 0;
  const details = new ContainerDetails({
    api: { container: () => Promise.resolve(inspected), imageLabels: () => Promise.resolve({}) },
    onContainers: () => undefined,
    onDetails: () => inspections++,
    log,
  });
  t.teardown(() => details.close());
  const attachment = { Name, EndpointID: 'e1', MacAddress: '', IPv4Address: '', IPv6Address: '' };
  details.see('n1', { name: 'blue', overlay: 'blue' }, { c1: attachment });
  await until('the container was inspected', 5_000, () => inspections === 1);
  details.renew('c1');
  await until('it was inspected again', 5_000, () => inspections === 2);

  t.ok(details.aliases('c1', 'n1').includes(Name), 'a name that is too long for the record is an alias');
  const what = /aliases of container "proxy\..*" on network "blue": "site-256", .*"site-265" and 6 more/;
  t.match(details.findings(), [{ check: 'names', severity: 'warn', what, cure: /at most 256 aliases/ }]);
  t.equal(lines.filter(({ level, message }) => level === 'warn' && what.test(message)).length, 1);
});
