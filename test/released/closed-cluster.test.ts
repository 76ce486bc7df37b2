/**
 * Two current daemons open the state directories of a released closed cluster, without any flag that names
 * keys, networks or seeds. Their clocks are set to fixed dates, before and after the expiry of the cluster's
 * reusable invitation.
 */
import tap from 'tap';
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { Invitation } from '../../agent/cluster/enrolment/schemas.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { keyringApi } from '../../agent/cluster/keyring/api.ts';
import type { Daemon, Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import type { Peer, Status } from '../../agent/inspect/status/schemas.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { expectMatch } from '../match.ts';
import { isAnswered } from '../netns/support/traffic/answers.ts';
import { allKnown, testbedFor } from '../netns/support/cluster.ts';
import { attach } from '../netns/support/datapath/fast-path-pair.ts';
import { netnsTest } from '../netns/support/guard.ts';
import { WAIT_MS, apiOf, clusterOf, invite, startAlone } from '../netns/support/cluster/tokens.ts';
import { IS_SOAK } from '../soak.ts';
import { checkOpened, fieldsOf, restoreState, shiftedClock, shows, showsFields } from './restored.ts';
import { PREVIOUS, RELEASES, isSince, sample, samplePath } from './samples.ts';
import type { Release } from './samples.ts';

tap.setTimeout(600_000);

/** The releases since 0.2.0, which brought closed clusters. */
type ClosedRelease = Exclude<Release, 'b89a200' | '44cb0b2'>;

/** A minute after each crash. */
const RESTARTED: Readonly<Record<ClosedRelease, string>> = {
  '23de7d0': '2026-12-26T16:20:10Z',
  '762d6c3': '2026-12-27T11:58:05Z',
  a1cfed7: '2026-12-29T19:55:45Z',
  '71c9094': '2026-12-31T12:27:15Z',
  ee1ccfb: '2027-01-02T15:34:30Z',
  '176d79d': '2027-01-04T18:51:55Z',
  b778975: '2027-01-08T19:14:30Z',
};
/** The settings of both namespaces in the releases that have network policy. */
const RULES = ['--service', 'app', '--allow', 'app:80,outside:80'];
/** The namespaces are attached again without their ports, and only the run that joined reports its issuer. */
const LOST_AT_RESTART = /\.members\[\]\.ports|\.joinedThrough/;
const AFTER_THE_EXPIRY = '2027-05-01T00:00:00Z';

function printed(release: Release, command: string, { host }: Daemon): unknown {
  return JSON.parse(sample(release, `closed/${command}-${host.name}.json`));
}

async function restoreCluster(t: Test, release: Release, date: string) {
  const { testbed, daemons } = testbedFor(t);
  const offsetMs = Date.parse(date) - Date.now();
  const start = (host: Host): Promise<Daemon> =>
    startAlone(daemons, host, [], { wrapper: shiftedClock(host, offsetMs) });
  const restore = (host: Host): Promise<Daemon> => {
    restoreState(host, samplePath(release, `closed/state-${host.name}.tgz`));
    return start(host);
  };
  const members = await Promise.all([restore(testbed.addHost()), restore(testbed.addHost())]);
  // The name and the address of the third host belong to the removed member.
  testbed.addHost();
  const workers = await Promise.all(
    isSince(release, '71c9094') ? [testbed.addHost(), testbed.addHost()].map(restore) : [],
  );
  await Promise.all(daemons.map((daemon) => allKnown(daemon, daemons.length)));
  return { testbed, members, workers, start };
}

function showsPrinted(
  t: Test,
  release: Release,
  daemon: Daemon,
  command: string,
  ask: () => Promise<object>,
): Promise<void> {
  return shows(t, `${daemon.host.name}: ${command}`, ask, printed(release, command, daemon) as object);
}

/** Checks what does not depend on the date. The gossip key does, because the cluster rotates an old one. */
async function checkMember(t: Test, release: Release, daemon: Daemon): Promise<void> {
  const { cluster, identity } = printed(release, 'status', daemon) as Status;
  // Only the run that joined reports through which host it did. Existing clusters encrypt new networks too.
  const expected = { cluster: { ...cluster, joinedThrough: undefined, encryptedByDefault: true }, identity };
  await shows(t, `${daemon.host.name}: membership`, () => daemon.status(), expected);
  await showsPrinted(t, release, daemon, 'identities', () => apiOf(daemon).ask(identityApi.list));
  await checkOpened(t, daemon);
}

/** Checks the flow log, the rules in force, and since 0.4.0 the stored rules and pools without leases. */
async function checkPolicy(t: Test, release: Release, daemon: Daemon): Promise<void> {
  const prints = (name: string, ...command: string[]): Promise<void> =>
    showsPrinted(t, release, daemon, name, () => daemon.json<object>(...command));
  await prints('flows', 'flows');
  await prints('policy', 'policy', 'ls');
  if (release === '762d6c3') return;
  await prints('rules', 'policy', 'show', 'teal');

  // The lower bound of another host's free addresses is not stored, and leaves out the service block.
  const withoutBounds = (ranges: unknown): object =>
    JSON.parse(JSON.stringify(ranges).replaceAll(/">=\d+"/g, '">="')) as object;
  const ranges = async (): Promise<object> => withoutBounds(await daemon.json('networks', 'ranges', 'teal'));
  await shows(
    t,
    `${daemon.host.name}: ranges`,
    ranges,
    withoutBounds(printed(release, 'ranges-teal', daemon)),
  );
}

/** Since 0.6.0, the sample has a confined network with an egress host and discovery, and a service's port. */
async function checkOptions(t: Test, release: Release, daemon: Daemon): Promise<void> {
  const prints = (name: string, ...command: string[]): Promise<void> =>
    showsPrinted(t, release, daemon, name, () => daemon.json<object>(...command));
  await prints('network-jobs', 'networks', 'inspect', 'jobs');
  await prints('rules-jobs', 'policy', 'show', 'jobs');

  // The namespaces were attached again without their own ports, and virtual IPs have moved into the subnet.
  const withoutBackends = (services: readonly { addresses?: string[] }[]): object[] =>
    services.map((service) => ({ ...service, addresses: service.addresses?.length, members: [] }));
  const services = async (): Promise<object> => withoutBackends(await daemon.json<object[]>('services'));
  const expected = withoutBackends(printed(release, 'services', daemon) as object[]);
  await shows(t, `${daemon.host.name}: services and their ports`, services, expected);
}

/** Since 0.8.0, the sample has its `export`, with a network that has `host-source` and no container. */
async function checkClusterFile(t: Test, release: Release, daemon: Daemon): Promise<void> {
  // The export omits an option that has its default.
  const exported = sample(release, 'closed/cluster.yaml').replace(
    '    options:\n      host-source: gateway\n',
    '',
  );
  t.match(await daemon.client('apply', samplePath(release, 'closed/cluster.yaml'), '--prune'), {
    status: 0,
    stdout: 'The cluster matches the file.',
  });
  t.equal((await daemon.client('export')).stdout, exported, 'the cluster has all that the file describes');
}

/** The values of these listings change with a restart. */
async function checkFields(t: Test, daemon: Daemon): Promise<void> {
  for (const command of ['status', 'peers', 'containers', 'services']) {
    const fields = fieldsOf(printed(PREVIOUS, command, daemon));
    const expected = fields.filter((field) => !LOST_AT_RESTART.test(field));
    await showsFields(t, `${command} on ${daemon.host.name}`, () => daemon.json(command), expected);
  }
}

/** The sample has a worker with the network teal, and a demoted host without networks. */
async function checkWorkers(
  t: Test,
  release: Release,
  admin: Daemon,
  workers: readonly Daemon[],
): Promise<void> {
  const roles = (peers: readonly Peer[]): object[] =>
    peers.map(({ name, role, allowedNetworks }) => ({ name, role, allowedNetworks }));
  const expected = roles(printed(release, 'peers', admin) as Peer[]);
  await shows(t, 'the roles', async () => roles(await admin.peers()), expected);
  for (const [index, worker] of workers.entries()) {
    const { role, allowedNetworks } = await clusterOf(worker);
    t.strictSame(
      [role, allowedNetworks],
      ['worker', [['teal'], []][index]],
      `${worker.host.name} is a worker`,
    );
    await t.rejects(invite(worker), { code: 'OVL_NOT_ADMIN' });
    const networks = await apiOf(worker).ask(networksApi.list);
    t.match(
      networks.find(({ name }) => name === 'late'),
      { encrypted: true },
    );
    expectMatch(
      t,
      await worker.json('policy', 'show', 'teal'),
      { entries: [{}, { allowOut: ['dns:git.example.com:443'] }] },
      'it has the stored rule with a DNS name',
    );
    await checkOpened(t, worker);
  }
  await t.resolves(attach(workers[0]!, 'teal', 'job4'), 'the worker can use its network');
  await t.rejects(attach(workers[1]!, 'teal', 'job5'), /may not use network "teal"/);
}

async function afterTheCrash(t: Test, release: Release, date: string): Promise<void> {
  const { testbed, members, workers, start } = await restoreCluster(t, release, date);
  const [first, second] = members;
  const hasPolicy = release !== '23de7d0';
  const rules = hasPolicy ? RULES : [];
  const apps = [
    await attach(first, 'teal', 'app1', ...rules),
    await attach(second, 'teal', 'app2', ...rules),
  ] as const;
  t.strictSame(
    apps.map(({ ip }) => ip),
    (printed(release, 'containers', first) as { ips: string[] }[]).flatMap(({ ips }) => ips),
    'namespaces that are attached again get the addresses that their names had',
  );
  for (const daemon of members)
    await until(`${daemon.host.name} has an encrypted session`, WAIT_MS, async () =>
      (await daemon.peers()).some(({ sealed }) => sealed),
    );
  if (hasPolicy) for (const daemon of members) await checkPolicy(t, release, daemon);
  else t.ok(await isAnswered(apps[0], apps[1].ip), 'they reach each other on the encrypted network');
  for (const daemon of members) {
    await checkMember(t, release, daemon);
    const api = apiOf(daemon);
    await showsPrinted(t, release, daemon, 'invitations', () => api.ask(clusterApi.invitations));
    await showsPrinted(t, release, daemon, 'keyring', () => api.ask(keyringApi.list));
    // A host may also have learnt the MACs of the hosts' own interfaces.
    const networks = (printed(release, 'networks', daemon) as { options?: string[] }[]).map((network) => ({
      ...network,
      // The listing omits an option that has its default.
      ...(network.options && { options: network.options.filter((text) => text !== 'host-source=gateway') }),
      macs: 0,
    }));
    const withoutMacs = async (): Promise<object> =>
      (await api.ask(networksApi.list)).map((network) => ({ ...network, macs: 0 }));
    await shows(t, `${daemon.host.name}: networks`, withoutMacs, networks);
    if (isSince(release, 'ee1ccfb')) await checkOptions(t, release, daemon);
    if (isSince(release, 'b778975')) await checkClusterFile(t, release, daemon);
    if (release === PREVIOUS) await checkFields(t, daemon);
  }

  if (workers.length > 0) await checkWorkers(t, release, first, workers);

  const joiner = await start(testbed.addHost());
  const { token } = await invite(second);
  await apiOf(joiner).ask(clusterApi.join, { body: { token } });
  await t.resolves(
    allKnown(first, 3 + workers.length),
    'a member that the release admitted can invite another host',
  );
}

async function afterTheExpiry(t: Test, release: Release): Promise<void> {
  const { members } = await restoreCluster(t, release, AFTER_THE_EXPIRY);
  for (const daemon of members) {
    await checkMember(t, release, daemon);
    const open = (list: readonly Invitation[]): Invitation[] =>
      list.filter(({ state, ephemeral }) => state === 'open' && ephemeral !== true);
    t.not(open(printed(release, 'invitations', daemon) as Invitation[]).length, 0);
    t.strictSame(open(await apiOf(daemon).ask(clusterApi.invitations)), [], 'the invitations have expired');
  }
}

const CLOSED = RELEASES.filter((release): release is ClosedRelease => release in RESTARTED);
/** The soak suite has all samples. */
const gating = (...releases: ClosedRelease[]): readonly ClosedRelease[] => (IS_SOAK ? CLOSED : releases);

for (const release of gating('23de7d0', 'ee1ccfb', PREVIOUS))
  netnsTest(`the closed cluster of ${release}`, ['iptables', 'ping', 'sysctl'], (t) =>
    afterTheCrash(t, release, RESTARTED[release]),
  );
for (const release of gating('23de7d0'))
  netnsTest(`the closed cluster of ${release} after its invitation has expired`, ['sysctl'], (t) =>
    afterTheExpiry(t, release),
  );
