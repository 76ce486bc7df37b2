/**
 * The check before an upgrade: with the Debian packages of two releases, whose printed steps the test types,
 * and with the recorded output of every release.
 */
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import type { Test } from 'tap';
import { stringify } from 'yaml';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import type { Peer, Status } from '../../agent/inspect/status/schemas.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { VERSION } from '../../agent/platform/base/version.ts';
import { REMOVED_SETTINGS } from '../../agent/platform/config/removed.ts';
import { PREVIOUS_RELEASE } from '../../proto/versions.ts';
import { buildPackage, outputOf, save, shell, untilPrinted } from '../docker/bare-hosts.ts';
import { testbedFor } from '../netns/support/cluster.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { SystemdHost, systemdProblem } from '../netns/support/hosts/systemd-host.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import { PREVIOUS, RELEASES, sample, samplePath } from '../released/samples.ts';
import type { Release } from '../released/samples.ts';

tap.setTimeout(1_500_000);

/** 0.3.0 is the last release whose firewall rules name the host's side of a mesh port. */
const OLD = '762d6c3';
const SCRIPT = fileURLToPath(new URL('packaging/upgrade-check.sh', PROGRAM_ROOT));
const CONFIG = '/etc/overlayd/overlayd.yaml';
const STATE = '/var/lib/overlayd';
const PASSES = 'exit 0\n';
const BAN = 'DOCKER-USER -s 192.0.2.1/32 -p tcp -m tcp --dport 8080 -j DROP';
const PROBLEM =
  testbedProblem()?.message ?? systemdProblem() ?? missing(['dpkg-deb', 'iptables', 'findmnt', 'ping']);

void tap.test('the script has the values of the program', async (t) => {
  const script = readFileSync(SCRIPT, 'utf8');
  t.equal(/^previous_release=(.*)/m.exec(script)?.[1], PREVIOUS_RELEASE);
  const removed = /^removed_settings='(.*)'/m.exec(script)![1]!.split(' ');
  t.strictSame(removed.sort(), [...REMOVED_SETTINGS.keys()].sort());
});

async function startHosts(t: Test, count: number): Promise<SystemdHost[]> {
  const { testbed } = testbedFor(t);
  const hosts = Array.from({ length: count }, () => testbed.addHost());
  // A host sees only the namespaces that exist at its start.
  for (const { name } of hosts) testbed.addNamespace(`${name}-guest`);

  return Promise.all(
    hosts.map(async (host) => {
      const systemd = await SystemdHost.start(host, () => ({ 'network-online.target': '' }), true);
      t.teardown(() => systemd.close());
      await shell(systemd, 'rm -f /usr/sbin/policy-rc.d');
      return systemd;
    }),
  );
}

const check = (host: SystemdHost): Promise<string> => outputOf(host, `${SCRIPT}; echo exit $?`);

/** A stand-in for the installed program prints the files of this directory, such as `networks ranges`. */
const STAND_IN = '#!/bin/sh\ncommand=$*\nexec cat "/opt/overlayd/output/${command%% --socket*}"\n';

/** Installs the stand-in with the recorded output and state of the host h1. */
async function installSample(host: SystemdHost, release: Release, directory = ''): Promise<void> {
  await shell(host, `rm -rf /opt/overlayd ${STATE}; mkdir -p /opt/overlayd/output ${STATE}`);
  await shell(host, `tar -C ${STATE} -xzf ${samplePath(release, `${directory}state-h1.tgz`)}`);
  writeFileSync(host.path('/opt/overlayd/overlayd'), STAND_IN, { mode: 0o755 });
  const status = sample(release, `${directory}status-h1.json`);
  const { version } = JSON.parse(status) as Status;
  writeFileSync(host.path('/opt/overlayd/package.json'), JSON.stringify({ version, name: '' }, null, 2));

  const ranges = samplePath(release, `${directory}ranges-teal-h1.json`);
  printAt(host, 'status', status);
  printAt(host, 'peers', sample(release, `${directory}peers-h1.json`));
  printAt(host, 'networks ranges', existsSync(ranges) ? readFileSync(ranges, 'utf8') : []);
  printAt(host, 'config show', [{ key: 'range-lease', value: 'never', from: 'default' }]);
}

function printAt(host: SystemdHost, command: string, output: string | object): void {
  const text = typeof output === 'string' ? output : JSON.stringify(output, null, 2);
  writeFileSync(host.path(`/opt/overlayd/output/${command}`), text);
}

rootTest('the check reads the output and the state of every release', PROBLEM, async (t) => {
  const [host] = (await startHosts(t, 1)) as [SystemdHost];
  const peer = (fields: Partial<Peer>): object => ({
    name: 'h2',
    state: 'alive',
    version: PREVIOUS_RELEASE,
    protocol: { state: 1 },
    ...fields,
  });
  t.equal(await check(host), PASSES, 'a first installation passes');
  const listen = `require('net').createServer().listen('/run/overlayd/overlayd.sock', () => process.exit())`;
  await shell(host, `mkdir -p /run/overlayd /etc/overlayd && ${process.execPath} -e "${listen}"`);

  await t.test('the members of each release', async (sub) => {
    writeFileSync(host.path(CONFIG), 'keyring: /etc/overlayd/keyring');
    for (const release of RELEASES.slice(0, RELEASES.indexOf(PREVIOUS))) {
      await installSample(host, release);
      sub.match(await check(host), /are up: h2 \((unknown version|0\.\d\.0)\)\.\n[^]*exit 1/, release);
      printAt(host, 'peers', []);
      sub.equal(await check(host), PASSES, 'a host that is alone passes');
    }

    await installSample(host, PREVIOUS, 'closed/');
    sub.equal(await check(host), PASSES, 'a closed cluster of the previous release passes');
    printAt(host, 'peers', [
      peer({ name: 'down', state: 'dead', version: '0.7.0' }),
      peer({ name: 'gone', state: 'left', version: '0.7.0' }),
      { name: 'serf', state: 'alive' },
      peer({ name: 'later', version: '0.10.0' }),
    ]);
    sub.equal(await check(host), PASSES, 'so do hosts that are down or newer, and members of Serf');
    const names = Array.from({ length: 12 }, (_, i) => `old-${i}`);
    printAt(
      host,
      'peers',
      names.map((name) => peer({ name, state: 'suspect', version: '0.7.0' })),
    );
    sub.match(await check(host), /are up: (old-\d+ \(0\.7\.0\), ){10}and others\.\n/);
  });

  // Until 0.10.0: only hosts of 0.8.0 or earlier have leases.
  await t.test('leases', async (sub) => {
    await installSample(host, PREVIOUS);
    sub.match(await check(host), /because it is not closed[^]*exit 1/);
    printAt(host, 'peers', [peer({ version: VERSION })]);
    sub.equal(await check(host), PASSES, 'the last host with leases may follow the others');
    printAt(host, 'peers', [peer({})]);
    printAt(host, 'status', {
      ...(JSON.parse(sample(PREVIOUS, 'status-h1.json')) as Status),
      version: VERSION,
    });
    sub.equal(await check(host), PASSES, 'a daemon of this version has no leases');

    await installSample(host, OLD, 'closed/');
    printAt(host, 'peers', [peer({})]);
    sub.match(await check(host), /runs 0\.3\.0, which always uses them[^]*exit 1/);
    await installSample(host, '176d79d', 'closed/');
    printAt(host, 'peers', [peer({})]);
    sub.equal(await check(host), PASSES, 'an older host without leases may skip the previous release');

    await installSample(host, PREVIOUS, 'closed/');
    printAt(host, 'networks ranges', sample(PREVIOUS, 'ranges-green-h1.json'));
    sub.match(await check(host), /still have leases: h2\.\n[^]*exit 1/);
    printAt(host, 'peers', [peer({ ephemeral: true })]);
    sub.equal(await check(host), PASSES, 'an ephemeral host has a backup host without a lease');
    printAt(host, 'config show', [{ key: 'range-lease', value: '24h', from: '--range-lease' }]);
    sub.match(await check(host), /still have leases: h1\.\n/);

    await installSample(host, PREVIOUS, 'closed/');
    await shell(host, `sed -i 's/"isEndless":true,//' ${STATE}/ranges/*`);
    sub.match(await check(host), /still have leases: h1\.\n/);
    await shell(host, "rm '/opt/overlayd/output/networks ranges'");
    sub.match(await check(host), /does not respond[^]*exit 1/, 'a missing response is no lack of leases');
  });

  await t.test('open clusters', async (sub) => {
    const isOpen = /is in an open cluster.*\n.*\n {2}overlayd init --adopt\n.*\n {2}open: true\nexit 1/;
    const checkWith = (text: string): Promise<string> => {
      writeFileSync(host.path(CONFIG), text);
      return check(host);
    };
    await installSample(host, PREVIOUS);
    printAt(host, 'peers', []);
    for (const text of [sample(PREVIOUS, 'overlayd.yaml'), 'open: false', 'join: [a] # open: true'])
      sub.match(await checkWith(text), isOpen);
    for (const text of ['open: true', '{ join: [a], "open": yes }', 'keyring: /keys'])
      sub.equal(await checkWith(text), PASSES, text);
    sub.match(await checkWith('keyring: /keys\ngossip-encryption: transition'), /"transition"[^]*exit 1/);

    printAt(host, 'config show', [{ key: 'open', value: true, from: '--open' }]);
    sub.equal(await checkWith(''), PASSES, 'a daemon outside the service has the flag');
    await shell(host, 'mv /run/overlayd/overlayd.sock /run/overlayd/aside');
    sub.match(await check(host), isOpen, 'a stopped daemon has left its peers in the state directory');
    for (const line of ['ExecStart=/usr/bin/overlayd run --open', 'Environment=OVERLAYD_OPEN=true']) {
      save(host, 'units/overlayd.service', `[Service]\nType=oneshot\nExecStart=/bin/true\n${line}\n`);
      await shell(host, 'systemctl daemon-reload');
      sub.equal(await check(host), PASSES, line);
    }
    await shell(host, `rm units/overlayd.service ${STATE}/peers.json; systemctl daemon-reload`);
    sub.match(await check(host), isOpen, 'the roster remembers a host that has left');

    await shell(host, `rm ${STATE}/roster.json`);
    for (const text of ['', 'join: []', 'join:\n  - ovd1.A', 'join-all: true', 'init: true\njoin: [a]'])
      sub.equal(await checkWith(text), PASSES, `a host that never had a peer passes with "${text}"`);
    for (const text of ['join: [a]', 'join:\n  - a', 'join: a'])
      sub.match(await checkWith(text), /joins other hosts by address[^]*exit 1/, text);
    await shell(host, 'mv /run/overlayd/aside /run/overlayd/overlayd.sock');
  });

  await t.test('removed settings', async (sub) => {
    await installSample(host, PREVIOUS, 'closed/');
    cpSync(samplePath(PREVIOUS, 'overlayd.yaml'), host.path(CONFIG));
    sub.equal(await check(host), PASSES, 'the shipped file names them only in comments');
    for (const text of ['wire-version: 2', '"range-lease" : 5m # short', '{ join: [a], wire-version: 2 }']) {
      writeFileSync(host.path(CONFIG), text);
      sub.match(await check(host), new RegExp(`was removed.*\nDelete it from ${CONFIG}.\nexit 1`), text);
    }

    await shell(host, `rm ${CONFIG}; echo OVERLAYD_RANGE_LEASE=5m >/etc/overlayd/variables`);
    for (const line of [
      'ExecStart=/usr/bin/overlayd run --wire-version 1',
      'Environment=A=1 OVERLAYD_WIRE_VERSION=1',
      'EnvironmentFile=/etc/overlayd/variables',
    ]) {
      save(host, 'units/overlayd.service', `[Service]\nType=oneshot\nExecStart=/bin/true\n${line}\n`);
      await shell(host, 'systemctl daemon-reload');
      sub.match(await check(host), /was removed.*\nDelete --[^]*exit 1/, line);
    }
    await shell(host, 'rm units/overlayd.service; systemctl daemon-reload');
  });

  await t.test('more threads than the daemon can start', async (sub) => {
    await installSample(host, PREVIOUS, 'closed/');
    for (const [text, expected] of [
      ['workers: 4', /^exit 0/],
      ['workers: 1\nio: dgram', /^exit 0/],
      ['workers: 5', /"workers" above 4[^]*exit 1/],
      ['workers: 16', /"workers" above 4[^]*exit 1/],
      ['workers: 2\nio: dgram', /"io" is dgram[^]*exit 1/],
    ] as const) {
      writeFileSync(host.path(CONFIG), text);
      sub.match(await check(host), expected, text);
    }
  });

  await t.test('the setting "encrypted" without "init"', async (sub) => {
    await installSample(host, PREVIOUS, 'closed/');
    for (const [text, expected] of [
      ['encrypted: false # as the default', /Delete the line "encrypted: false"[^]*exit 1/],
      ['init: true\nencrypted: false', /^exit 0/],
      ['networks:\n  - name: lan\n    encrypted: false', /^exit 0/],
    ] as const) {
      writeFileSync(host.path(CONFIG), text);
      sub.match(await check(host), expected, text);
    }

    const unit = '[Service]\nType=oneshot\nExecStart=/bin/true\nEnvironment=OVERLAYD_ENCRYPTED=false\n';
    save(host, 'units/overlayd.service', unit);
    await shell(host, 'systemctl daemon-reload');
    sub.match(await check(host), /Delete OVERLAYD_ENCRYPTED[^]*exit 1/);
    await shell(host, 'rm units/overlayd.service; systemctl daemon-reload');
  });

  await t.test('firewall rules that have no copy yet', async (sub) => {
    await installSample(host, OLD);
    writeFileSync(host.path(CONFIG), 'open: true');
    printAt(host, 'peers', []);
    await shell(host, 'iptables -N DOCKER-USER; ip6tables -N DOCKER-USER');
    for (const [command, matches, isRefused] of [
      ['iptables', '-d 240.0.0.1 -j DROP', true],
      ['ip6tables', '-d fd8e:6f76:6c64::f001 -j REJECT', true],
      ['iptables', '-p tcp -m multiport --dports 22,8000:8080 -j DROP', true],
      ['iptables', '-p tcp ! --dport 80 -j DROP', true],
      ['iptables', '-p tcp --dport 8082:9000 -j DROP', false],
      ['iptables', '-p tcp -d 172.17.0.2 --dport 8080 -j DROP', false],
      ['iptables', '-p tcp --dport 8080 -j RETURN', false],
      ['iptables', '-p tcp -m conntrack --ctorigdstport 8080 -j DROP', false],
    ] as const) {
      await shell(host, `${command} -A DOCKER-USER ${matches}`);
      sub.match(await check(host), isRefused ? /would open mesh ports[^]*exit 1/ : /^exit 0/, matches);
      await shell(host, `${command} -F DOCKER-USER`);
    }

    await installSample(host, PREVIOUS);
    printAt(host, 'peers', []);
    await shell(host, `sed -i s/false/true/ ${STATE}/upgrade.json; iptables -A ${BAN}`);
    sub.equal(await check(host), PASSES, 'a running daemon knows better which port needs a copy');
    await shell(host, 'iptables -R DOCKER-USER 1 -d 240.0.0.1 -j DROP');
    sub.match(await check(host), /would open mesh ports[^]*exit 1/, 'the virtual IP always counts');

    await installSample(host, PREVIOUS);
    await shell(host, `iptables -F DOCKER-USER; rm /run/overlayd/overlayd.sock; iptables -A ${BAN}`);
    sub.equal(await check(host), PASSES, 'a host that never made copies passes');
    await shell(host, `sed -i s/false/true/ ${STATE}/upgrade.json`);
    sub.match(await check(host), /would open mesh ports[^]*exit 1/, 'a stopped daemon would make the copy');
    save(host, 'bin/iptables-save', '#!/bin/sh\nexit 1\n');
    const withoutRules = `chmod +x bin/*; PATH=$PWD/bin:$PATH ${SCRIPT}`;
    sub.match(await outputOf(host, withoutRules), 'The firewall rules cannot be read');
  });

  await t.test('other places', async (sub) => {
    const asImage = `mkdir -p /run/image && mount -t tmpfs tmpfs /run/image && cd /run/image &&
      for name in $(ls /); do if [ -L /$name ]; then cp -P /$name .; elif [ -d /$name ]; then
      mkdir $name && mount --rbind /$name $name; fi; done; chroot . ${SCRIPT}; echo exit $?`;
    save(host, 'image.sh', asImage);
    sub.equal(await outputOf(host, 'unshare --mount sh image.sh'), PASSES, 'a chroot passes');

    await shell(host, `iptables -F DOCKER-USER; mv ${STATE} /var/lib/other`);
    writeFileSync(
      host.path(CONFIG),
      "state-dir: '/var/lib/other' # moved\nsocket: /run/other.sock\nopen: true\n",
    );
    sub.equal(await check(host), PASSES, 'a stopped daemon passes');
    sub.match(
      await outputOf(host, `flock /var/lib/other/lock ${SCRIPT}`),
      /does not respond on \/run\/other\.sock.*\nIt does not run as the service/,
    );
  });
});

async function buildPackages(directory: string): Promise<void> {
  for (const [name, release] of [['old', OLD], ['previous', PREVIOUS], ['current']] as const) {
    mkdirSync(join(directory, name));
    await buildPackage(
      join(directory, name),
      release && join(buildRelease(release), '../../../packaging/deb.sh'),
    );
  }
}

/** The printed command that starts with these words. */
function stepIn(refusal: string, start: string): string {
  const step = new RegExp(`^ {2}(${start}.*?)(?: {2}|$)`, 'm').exec(refusal)?.[1];
  if (step === undefined) throw new Error(`no step starts with "${start}": ${refusal}`);
  return step;
}

rootTest(
  'a package refuses before it unpacks anything, and its steps work',
  PROBLEM ?? buildProblem(OLD) ?? buildProblem(PREVIOUS),
  async (t) => {
    const hosts = (await startHosts(t, 2)) as [SystemdHost, SystemdHost];
    const [a, b] = hosts;
    const packages = join(a.directory, 'packages');
    mkdirSync(packages);
    await buildPackages(packages);
    cpSync(packages, join(b.directory, 'packages'), { recursive: true });

    let serverIp = '';
    const onAll = (line: string): Promise<string[]> => Promise.all(hosts.map((host) => shell(host, line)));
    const install = (name: string): string => `dpkg -i packages/${name}/*.deb 2>&1`;
    const guestOf = ({ host }: SystemdHost): string => host.testbed.namespaceName(`${host.name}-guest`);
    const untilConnected = async (version: string): Promise<void> => {
      for (const host of hosts)
        await untilPrinted(host, 'overlayd peers -o json', new RegExp(`"alive"[^]*"version": "${version}"`));
      await untilPrinted(a, `ip netns exec ${guestOf(a)} ping -c1 -W2 ${serverIp}`, / 1 received/);
    };
    /** Tries the upgrade, checks that it has changed nothing, and returns its output. */
    const refusalAt = async (sub: Test, host: SystemdHost): Promise<string> => {
      const state = `dpkg -s overlayd; dpkg --audit overlayd; dpkg --verify overlayd | grep -v '\\.cache$'; ls /opt/overlayd
        systemctl show -p InvocationID -p ActiveState -p NeedDaemonReload overlayd`;
      const before = await outputOf(host, state);
      const refusal = await outputOf(host, install('current'));
      sub.match(refusal, 'overlayd cannot be upgraded yet');
      sub.equal(await outputOf(host, state), before, 'the package and the service are unchanged');
      return refusal;
    };

    const formOldCluster = async (): Promise<void> => {
      await onAll(install('old'));
      for (const each of hosts) {
        const { name, ipv4 } = each.host;
        const settings = { 'node-name': name, 'advertise-addr': ipv4, 'docker-socket': 'none' };
        writeFileSync(each.path(CONFIG), stringify({ ...settings, join: [a.host.ipv4] }));
      }
      await onAll('systemctl enable --now overlayd');
      await untilPrinted(a, 'overlayd peers', /alive/);
      await shell(a, 'overlayd networks create blue --subnet 10.65.0.0/24 --opt mesh');
      await untilPrinted(b, 'overlayd networks', /blue/);
      await shell(a, `overlayd attach blue --netns /run/netns/${guestOf(a)} --name client`);
      await shell(b, `overlayd attach blue --netns /run/netns/${guestOf(b)} --name server`);
      serverIp = /10\.65\.0\.\d+/.exec(await shell(b, `ip -n ${guestOf(b)} -4 -o address`))![0];
      await untilConnected('0.3.0');
    };

    await t.test('all hosts of an old release are upgraded together', async (sub) => {
      await formOldCluster();
      const refusal = await refusalAt(sub, a);
      sub.match(refusal, `these hosts are up: ${b.host.name} (0.3.0).`);

      await onAll(stepIn(refusal, 'systemctl stop'));
      sub.match(await refusalAt(sub, a), 'This host is in an open cluster');
      await onAll(`echo '${stepIn(refusal, 'open:')}' >>${CONFIG}`);
      await onAll(install('current'));
      await onAll(stepIn(refusal, 'systemctl start'));
      await untilConnected(VERSION);
      sub.match(
        await shell(a, install('current')),
        'upgraded and restarted',
        'an open cluster needs no step now',
      );
      await onAll('OVERLAYD_FORCE=1 dpkg -P overlayd');
    });

    await t.test('or they are upgraded to the previous release first', async (sub) => {
      await formOldCluster();
      await shell(a, 'overlayd services publish server 8080:80');
      await untilPrinted(a, `cat ${STATE}/mesh-ports.json`, /8080/);
      await shell(a, `iptables -N DOCKER-USER; iptables -A ${BAN}`);
      const refusal = await refusalAt(sub, a);
      sub.match(refusal, `Upgrade all hosts to ${PREVIOUS_RELEASE} first.`);
      sub.match(refusal, `\n  -A ${BAN}\n`);

      for (const host of hosts) await shell(host, install('previous'));
      await untilConnected(PREVIOUS_RELEASE);
      sub.notMatch(await check(a), 'these hosts are up');
    });

    await t.test('a copied firewall rule is rewritten', async (sub) => {
      await untilPrinted(a, 'iptables -t mangle -S OVERLAYD-MESH', /DROP/);
      const refusal = await refusalAt(sub, a);
      const rule = stepIn(refusal, '-A DOCKER-USER');
      const [, from = '', to = ''] = /replace "(.*) PORT" with\n"(.*?) PORT"/.exec(refusal)!;
      const [, key, file] = /set "(\w+)" to false in (\S+), and restart/.exec(refusal)!;

      await shell(a, `iptables ${rule.replace(from, to)} && iptables ${rule.replace('-A', '-D')}`);
      await shell(a, `sed -i 's/"${key}":true/"${key}":false/' ${file} && systemctl restart overlayd`);
      await untilConnected(PREVIOUS_RELEASE);
      sub.notMatch(await check(a), 'mesh ports');
    });

    // Until 0.10.0: only hosts of 0.8.0 or earlier have leases.
    await t.test('the cluster is closed, and its leases end', async (sub) => {
      await shell(b, `echo 'range-lease: 24h' >>${CONFIG} && systemctl restart overlayd`);
      await untilConnected(PREVIOUS_RELEASE);
      await shell(a, `${stepIn(await refusalAt(sub, a), 'overlayd init')} --yes`);
      await untilPrinted(a, SCRIPT, new RegExp(`still have leases: .*${b.host.name}`));
      await untilPrinted(b, 'overlayd status -o json', /"closed"/);
      sub.match(await refusalAt(sub, b), /still have leases[^]*"range-lease" was removed/);

      await shell(b, `sed -i /range-lease/d ${CONFIG} && systemctl restart overlayd`);
      await untilConnected(PREVIOUS_RELEASE);
      for (const host of hosts)
        await until('the check passes', 180_000, async () => (await check(host)) === PASSES);
      sub.match(await shell(a, install('current')), 'upgraded and restarted');
    });

    await t.test('a daemon that does not respond is stopped', async (sub) => {
      await shell(b, 'systemctl kill --signal=STOP overlayd');
      const refusal = await refusalAt(sub, b);
      sub.match(refusal, 'does not respond');

      await shell(b, `${stepIn(refusal, 'systemctl stop')} && ${install('current')}`);
      await shell(b, stepIn(refusal, 'systemctl start'));
      await untilConnected(VERSION);
    });
  },
);
