/**
 * Until 0.10.0: follows the changelog's upgrade steps for rules, tokens and files, in a cluster that 0.8.0
 * has set up. Where it can, a subtest first shows what goes wrong without its step.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Daemon } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import type { Finished } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { finding } from '../netns/support/cluster/closed-hosts.ts';
import { MAIN, WAIT_MS, clusterOf, invite, problemsOf, tokenIn } from '../netns/support/cluster/tokens.ts';
import { attach } from '../netns/support/datapath/fast-path-hosts.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { pageReader } from '../netns/support/inspect/pages.ts';
import { listen, startPolicyBed, wrongVerdicts } from '../netns/support/overlay/policy-bed.ts';
import type { PolicyBed } from '../netns/support/overlay/policy-bed.ts';
import type { Place } from '../netns/support/traffic/traffic.ts';
import { buildProblem, buildRelease } from './build.ts';
import { PREVIOUS } from './samples.ts';
import { stepCode } from './upgrade-steps.ts';

const problem = testbedProblem()?.message ?? missing(['iptables', 'unshare']) ?? buildProblem(PREVIOUS);
const ALONE = { join: [], open: false } as const;
const NETWORKS = {
  red: '--subnet 10.81.0.0/16 --subnet fd81::/64 --policy deny',
  lax: '--subnet 10.82.0.0/16 --subnet fd82::/64 --policy off',
  front: '--subnet 10.83.0.0/16 --subnet fd83::/64 --routed',
  back: '--subnet 10.84.0.0/16 --subnet fd84::/64 --routed',
};
/** The servers on the network red, each with the host's port that leads to it. */
const SERVERS = { shared: 8081, proxied: 8082 };

/** An operator on the cluster's first host, with the program that is installed there. */
class Operator {
  daemon: Daemon;
  program: string;

  constructor(daemon: Daemon, program: string) {
    this.daemon = daemon;
    this.program = program;
  }

  type(line: string): Promise<Finished> {
    const { host, socket } = this.daemon;
    const words = line.split(' ').slice(1);
    return host.exec(['env', `OVERLAYD_SOCKET=${socket}`, process.execPath, this.program, ...words], 120_000);
  }

  async must(line: string): Promise<string> {
    const { status, stdout, stderr } = await this.type(line);
    if (status !== 0) throw new Error(`${line}: ${stdout}${stderr}`);
    return stdout;
  }

  /** Returns the file's path. */
  save(name: string, content: string | Buffer): string {
    const path = join(this.daemon.host.scratch, name);
    writeFileSync(path, content);
    return path;
  }

  async allow(network: string, lists: Readonly<Record<string, string>>): Promise<void> {
    const entries = Object.entries(lists).map(
      ([name, list]) => `  ${name}: { labels: { overlayd.allow: '${list}' } }\n`,
    );
    const file = this.save('rules.yaml', `services:\n${entries.join('')}`);
    await this.must(`overlayd policy apply ${network} ${file}`);
  }

  /** Describes the failure, unless the client's connection to the server's published port has this result. */
  probe(client: Place, server: keyof typeof SERVERS, passes: boolean): Promise<string[]> {
    const address = this.daemon.host.ipv4;
    return wrongVerdicts(client, [{ address, port: SERVERS[server], needsEcho: true, passes }]);
  }
}

rootTest('the upgrade steps for rules, tokens and files', problem, async (t) => {
  const program = buildRelease(PREVIOUS);
  const bed = await startPolicyBed(t, 0);
  const host = bed.testbed.addHost();
  const operator = new Operator(await bed.start(host, { ...ALONE, args: ['--init'], program }), program);
  await operator.daemon.ready();
  for (const [name, flags] of Object.entries(NETWORKS))
    await operator.must(`overlayd networks create ${name} ${flags}`);

  for (const [name, hostPort] of Object.entries(SERVERS)) {
    const ports = [{ protocol: 'tcp', port: 80, hostPort } as const];
    await listen((await attach(operator.daemon, name, 'red', { ports })).place, 80);
  }
  const { place: client } = await attach(operator.daemon, 'client', 'lax');
  const rules = { shared: 'host:80', proxied: `${host.ipv4}:80` };
  await operator.allow('red', rules);
  await operator.allow('lax', { client: 'host:80' });
  t.strictSame(await operator.probe(client, 'shared', true), [], 'the release counts a container as "host"');
  t.strictSame(await operator.probe(host, 'proxied', true), [], "and shows the host's own address");

  const oldToken = await invite(operator.daemon, { reusable: true, ttlSeconds: 3_600 });
  const config = operator.save('overlayd.yaml', Buffer.from('state-dir: /var/lib/café\n', 'latin1'));
  await operator.must(`overlayd config check ${config}`);
  const clusterFile = operator.save('cluster.yaml', await operator.must('overlayd export'));
  await operator.must('overlayd services publish client 9000:80');
  await t.test('a host that is gone is removed', (sub) => removeLostHost(sub, bed, operator));

  await operator.daemon.stop();
  operator.daemon = await bed.start(host, ALONE);
  operator.program = MAIN;
  await operator.daemon.ready();

  await t.test('a configuration in another encoding', async (sub) => {
    sub.match(await operator.type(`overlayd config check ${config}`), { stderr: 'not UTF-8' });
    writeFileSync(config, readFileSync(config, 'latin1'));
    sub.match(await operator.type(`overlayd config check ${config}`), { status: 0 });
  });

  await t.test('rules for "host", and for the address of a host', async (sub) => {
    sub.strictSame(await operator.probe(client, 'shared', false), []);
    sub.strictSame(await operator.probe(host, 'proxied', false), []);
    await until('the denied clients are listed', WAIT_MS, async () => {
      const flows = await operator.must(stepCode('Before the first host', 'overlayd flows'));
      return flows.includes('shared') && flows.includes('proxied');
    });

    const outside = stepCode('Before the first host', 'outside:', { PORT: '80' });
    await operator.allow('red', {
      shared: `${rules.shared}, ${outside}`,
      proxied: `${rules.proxied}, host:80`,
    });
    sub.strictSame(await operator.probe(client, 'shared', true), []);
    sub.strictSame(await operator.probe(host, 'proxied', true), []);
    await operator.allow('red', rules);
  });

  await t.test('ignored rules', async (sub) => {
    const { cure = '' } = await finding(operator.daemon, /rules of network "lax" are ignored/);
    await sub.rejects(operator.allow('lax', { client: 'host:80' }), /has no policy mode/);
    await operator.must(/"(overlayd networks update .*?)"/.exec(cure)![1]!);
    await operator.allow('lax', { client: 'host:80' });
    sub.strictSame(
      (await problemsOf(operator.daemon)).filter(({ what }) => what.includes('are ignored')),
      [],
    );
  });

  await t.test('routed networks, encryption and the cluster file', (sub) =>
    encryptNetworks(sub, operator, clusterFile),
  );

  await t.test('the status page', async (sub) => {
    const status = await operator.must(stepCode('After the last host', 'overlayd status'));
    const [link = '', address = ''] = /(http:\S+)#key=\w+/.exec(status) ?? [];
    sub.notMatch((await host.exec(pageReader(address))).stdout, 'proxied');
    sub.match((await host.exec(pageReader(link))).stdout, 'proxied');
  });

  await t.test('a reusable token', async (sub) => {
    const joinWith = async (token: string): Promise<string> => {
      const newcomer = await bed.start(bed.testbed.addHost(), ALONE);
      const { status } = await newcomer.client('join', token);
      return status === 0 ? ((await clusterOf(newcomer)).role ?? 'admin') : 'refused';
    };
    sub.equal(await joinWith(oldToken.token), 'admin');

    const token = tokenIn(await operator.must(stepCode('After the last host', '--reusable')));
    await operator.must(stepCode('After the last host', 'invite rm', { ID: oldToken.id }));
    sub.strictSame([await joinWith(token), await joinWith(oldToken.token)], ['worker', 'refused']);
  });
});

async function removeLostHost(t: Test, bed: PolicyBed, operator: Operator): Promise<void> {
  const { daemon, program } = operator;
  const args = ['--join', (await invite(daemon)).token];
  const lost = await bed.start(bed.testbed.addHost(), { ...ALONE, args, program });
  await lost.ready(1);
  await attach(lost, 'job', 'back');
  const hasRanges = async (): Promise<boolean> =>
    (await operator.must('overlayd networks ranges back')).includes(lost.host.name);
  await until('the host has addresses', WAIT_MS, hasRanges);

  await lost.stop('SIGKILL');
  await until('the host is down', WAIT_MS, async () =>
    (await daemon.peers()).every(({ state }) => state === 'dead'),
  );
  await operator.must(stepCode('Before the first host', 'peers rm', { HOST: lost.host.name }));
  await t.resolves(until('its addresses are free', WAIT_MS, async () => !(await hasRanges())));
}

async function encryptNetworks(t: Test, operator: Operator, clusterFile: string): Promise<void> {
  const create = 'overlayd networks create later --subnet 10.85.0.0/16 --subnet fd85::/64 --routed';
  t.match(await operator.type(create), { stderr: /encrypted/ }, 'a new routed network would differ');
  await operator.must(`${create} --opt ${stepCode('After the last host', 'encrypted=false')}`);

  const encrypt = (names: string): string => stepCode('After the last host', '--encrypted', { NAME: names });
  t.not((await operator.type(encrypt('front'))).status, 0, 'a routed network is not encrypted alone');
  await operator.must(encrypt(`overlay later ${Object.keys(NETWORKS).join(' ')}`));

  const edit = (from: string, to: string): void =>
    writeFileSync(clusterFile, readFileSync(clusterFile, 'utf8').replaceAll(from, to));
  const dryRun = stepCode('After the last host', 'overlayd apply', { FILE: clusterFile });
  t.match((await operator.type(dryRun)).stdout, /^! .*encrypted/m, "the release's export no longer fits");
  edit(`    ${stepCode('After the last host', 'encrypted: false')}\n`, '');
  const { stdout, stderr } = await operator.type(dryRun);
  t.match(stdout + stderr, /^- lax: .*9000/m, 'the port that is not in the file would be closed');

  edit('  lax:\n', "  lax:\n    publish: { client: ['9000:80'] }\n");
  await operator.must(`overlayd apply ${clusterFile}`);
  t.match(await operator.must('overlayd services'), '9000', 'the port stays');
}
