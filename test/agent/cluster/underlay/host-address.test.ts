import tap from 'tap';
import type { Test } from 'tap';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import type { RunConfig } from '../../../../agent/platform/config/run-config.ts';
import type { LocalAddress } from '../../../../agent/platform/config/underlay.ts';
import { HostAddress } from '../../../../agent/cluster/underlay/host-address.ts';
import { machine } from '../../platform/config/machine.ts';
import { recordingLog } from '../../recording-log.ts';

const eth = (ip: string, interfaceName = 'eth0'): LocalAddress => ({ ip, interfaceName, prefixLength: 24 });

/** A host at 10.0.0.1 whose addresses, peers and clock the test sets. */
function bench(t: Test, isAddrChosen = { advertise: true, dataPath: true }) {
  const log = recordingLog();
  const host = {
    now: 0,
    addresses: [eth('10.0.0.1')],
    others: ['10.0.0.2'],
    isAlone: false,
    hasRoute: true,
    config: { advertiseAddr: '10.0.0.1', dataPathAddr: '10.0.0.1', isAddrChosen } as RunConfig,
    done: [] as string[],
    listening: [] as readonly string[],
    bindError: undefined as Error | undefined,
    lines: log.lines,
  };
  const sourceTo = (): Promise<string | undefined> =>
    Promise.resolve(host.hasRoute ? host.addresses[0]?.ip : undefined);
  const address = new HostAddress({
    machine: machine({
      sourceTo,
      defaultAddress: sourceTo,
      addresses: () => host.addresses,
      owns: (ip) => Promise.resolve(host.addresses.some((one) => one.ip === ip)),
    }),
    config: () => host.config,
    others: () => host.others,
    isAlone: () => host.isAlone,
    isExcluded: (name) => name === 'tap0',
    bind: (ip) => {
      if (host.bindError !== undefined) return Promise.reject(host.bindError);
      host.done.push(`bind ${ip}`);
      return Promise.resolve();
    },
    announce: (ip) => {
      host.done.push(`announce ${ip}`);
      host.config = { ...host.config, advertiseAddr: ip };
    },
    listenAlso: (ips) => {
      host.listening = ips;
      return Promise.resolve();
    },
    kernel: new Signal(),
    now: () => host.now,
    log: log.log,
  });
  t.teardown(() => address.close());
  const look = async (afterMs = 0): Promise<string[]> => {
    host.now += afterMs;
    await address.look();
    return host.done.splice(0);
  };
  return { host, address, look };
}

void tap.test('an address that is gone for a second is replaced', async (t) => {
  const { host, look } = bench(t);
  t.strictSame(await look(), []);
  host.addresses = [];
  t.strictSame(await look(), []);
  host.addresses = [eth('10.0.0.1')];
  t.strictSame(await look(900), [], 'a lease that was renewed');
  host.addresses = [eth('10.0.0.9')];
  t.strictSame(await look(), []);
  host.bindError = new Error('not yet');
  t.strictSame(await look(1000), []);
  host.bindError = undefined;
  t.strictSame(await look(2000), ['bind 10.0.0.9', 'announce 10.0.0.9']);
  t.strictSame(await look(10_000), []);
  t.equal(
    host.lines.filter(({ message }) => message.includes('changed from 10.0.0.1 to 10.0.0.9')).length,
    1,
  );
});

void tap.test('without any route, the address that takes its place on the interface is taken', async (t) => {
  const { host, look } = bench(t);
  host.hasRoute = false;
  host.addresses = [eth('172.17.0.1', 'docker0'), eth('10.0.0.1')];
  t.strictSame(await look(), []);
  host.addresses = [eth('172.17.0.1', 'docker0'), eth('10.0.9.1')];
  t.strictSame(await look(), []);
  t.strictSame(await look(1000), ['bind 10.0.9.1', 'announce 10.0.9.1']);
});

void tap.test('another address beside it, or a short loss of carrier, changes nothing', async (t) => {
  const { host, look } = bench(t);
  host.addresses = [eth('10.0.0.9', 'eth1'), eth('10.0.0.1')];
  t.strictSame(await look(), []);
  t.strictSame(await look(60_000), []);
});

void tap.test('an address that changes all the time is followed ever more slowly', async (t) => {
  const { host, look } = bench(t);
  let changes = 0;
  for (let second = 0; second < 600; second++) {
    if (second % 3 === 0) host.addresses = [eth(`10.0.0.${10 + (second % 200)}`)];
    changes += (await look(1000)).filter((what) => what.startsWith('announce')).length;
  }
  t.ok(changes > 5 && changes <= 36, `${changes} changes in ten minutes`);
  host.addresses = [eth('10.0.0.5')];
  await look(0);
  t.strictSame(
    await look(20_000),
    ['bind 10.0.0.5', 'announce 10.0.0.5'],
    'the last one is found all the same',
  );
});

void tap.test('who is alone goes where it is reached', async (t) => {
  const { host, address, look } = bench(t);
  host.isAlone = true;
  host.others = [];
  host.addresses = [
    eth('10.0.0.1'),
    eth('10.77.0.1', 'eth1'),
    eth('10.42.0.1', 'tap0'),
    eth('127.0.0.1', 'lo'),
  ];
  await look();
  t.strictSame(host.listening, ['10.0.0.1', '10.77.0.1']);
  address.reached('10.77.0.1');
  t.strictSame(host.done.splice(0), ['announce 10.77.0.1'], 'at once');
  t.strictSame(await look(), ['bind 10.77.0.1']);
  host.isAlone = false;
  address.reached('10.0.0.1');
  t.strictSame(await look(10_000), []);
  t.strictSame(host.listening, []);
});

void tap.test('a configured address that is gone is reported and not replaced', async (t) => {
  const { host, address, look } = bench(t, { advertise: false, dataPath: true });
  address.reached('10.0.0.9');
  host.addresses = [eth('10.0.0.9')];
  await look();
  t.strictSame(await look(1000), []);
  await look(5000);
  const reports = host.lines.filter(({ message }) => message.includes('lost its address 10.0.0.1'));
  t.equal(reports.length, 1);
  t.match(reports[0]?.message, /it has 10\.0\.0\.9 \(eth0\).*--advertise-addr/);
  t.match(await address.findings(), [{ check: 'address', severity: 'error', what: /10\.0\.0\.1/ }]);
  host.addresses = [eth('10.0.0.1')];
  t.strictSame(await look(1000), []);
  t.strictSame(await address.findings(), []);
  t.match(host.lines.at(-1)?.message, /the address 10\.0\.0\.1 of this host is back/);
});

void tap.test('a configured address that does not lead to the seeds is reported', async (t) => {
  const { host, address, look } = bench(t, { advertise: false, dataPath: true });
  host.addresses = [eth('10.0.0.9', 'eth1'), eth('10.0.0.1')];
  host.isAlone = true;
  await look();
  await look(5000);
  t.strictSame(host.lines, [], 'the seeds may not run yet');
  for (let i = 0; i < 3; i++) await look(5000);
  t.equal(host.lines.length, 1);
  t.match(host.lines[0]?.message, /announces 10\.0\.0\.1, but reaches the seeds from 10\.0\.0\.9/);
  t.match(await address.findings(), [{ check: 'address', severity: 'error' }]);
  host.addresses = [eth('10.0.0.9'), eth('10.0.0.1')];
  t.strictSame(await address.findings(), [], 'two addresses of one interface');
});
