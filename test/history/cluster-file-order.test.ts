/**
 * Applies random files one after the other, and reads the cluster between all requests. No state on the way
 * may permit something that both the first and the last state forbid. Some runs are interrupted and repeated.
 */
import t from 'tap';
import { readCluster } from '../../agent/cluster-file/cluster.ts';
import type { Cluster } from '../../agent/cluster-file/cluster.ts';
import { optionOf } from '../../agent/overlay/networks/options.ts';
import { below, SeededRng } from '../../proto/rng.ts';
import { StoredRules } from '../../proto/policy/stored-rules.ts';
import { testSeed } from '../seed.ts';
import { IS_SOAK } from '../soak.ts';
import { FileUser } from './cluster-file.ts';
import { Operator } from './operator.ts';

const NETWORKS = ['red', 'blue'];
const CONTAINERS = ['web', 'db'];
const PEERS = ['192.0.2.1', '192.0.2.2'];
const MATCHES = 'The cluster matches the file.\n';

/** All that the containers of the cluster can do, or that can be done to them. */
function permissions({ networks }: Cluster): Set<string> {
  const all = new Set<string>();

  for (const { settings, entries, ports } of networks) {
    const { name, encrypted } = settings;
    const mode = optionOf(settings, 'policy');
    const isOpen = mode === 'off' || mode === 'audit';
    const neighbours = networks.filter(
      ({ settings: other }) =>
        other !== settings &&
        other.encrypted === encrypted &&
        [other, settings].every((each) => optionOf(each, 'routed')),
    );

    for (const container of CONTAINERS) {
      const lists = new StoredRules(entries).addTo({}, [container]);
      const allowed = (direction: 'in' | 'out'): string[] => {
        const list = lists[direction] ?? (direction === 'in' && mode === 'deny' ? [] : undefined);
        return PEERS.filter((peer) => isOpen || (list?.some(({ text }) => text.includes(peer)) ?? true));
      };
      const add = (text: string): void => {
        all.add(`${name} ${container} ${text}`);
        if (!encrypted) all.add(`${name} ${container} ${text}, unencrypted`);
      };

      for (const peer of allowed('out')) add(`reaches ${peer} via ${optionOf(settings, 'egressVia')}`);
      for (const peer of allowed('in')) {
        add(`accepts ${peer}`);
        if (optionOf(settings, 'mesh')) add(`accepts ${peer} on all hosts`);
        if (optionOf(settings, 'guard') !== 'strict') add(`accepts a forged ${peer}`);
        for (const other of neighbours) add(`accepts ${peer} from ${other.settings.name}`);
        for (const port of ports.filter((each) => each.name === container))
          add(`accepts ${peer} on ${port.hostPort}:${port.port}`);
      }
    }

    const discovery = optionOf(settings, 'discovery');
    if (discovery) all.add(`${name} lists administrators`);
    if (discovery === 'all') all.add(`${name} lists workers`);
    if (optionOf(settings, 'guard') === 'off') all.add(`${name} has no guard`);
  }

  return all;
}

/** A file for `--prune`. Encryption can only be turned on, and all networks get it at once. */
function randomFile(rng: SeededRng, encrypted: boolean): string {
  const pick = <const T extends unknown[]>(...choices: T): T[number] => choices[below(rng, choices.length)]!;
  const list = (): string | undefined => pick(undefined, undefined, '', ...PEERS, PEERS.join());
  const holder = pick(...NETWORKS);

  const networkOf = (name: string): object => {
    const policy = pick(undefined, 'off', 'audit', 'labels', 'labels', 'deny', 'deny');
    const options = {
      policy,
      routed: pick(true, true, false),
      mesh: pick(undefined, true),
      guard: pick(undefined, 'strict', policy === 'off' ? 'off' : undefined),
      discovery: pick(undefined, true, 'all'),
      'egress-via': pick(undefined, undefined, 'internet@a', 'internet@b'),
    };
    const rules = [...CONTAINERS, 'group', '*'].flatMap((entry) => {
      const groups = entry === 'web' ? pick(undefined, 'group') : undefined;
      const labels = { 'overlayd.allow': list(), 'overlayd.allow-out': list(), 'overlayd.groups': groups };
      const isUsed =
        Object.values(labels).some((each) => each !== undefined) && below(rng, entry === '*' ? 4 : 1) === 0;
      return isUsed ? [[entry, { labels }]] : [];
    });
    const publish = name === holder ? { [pick(...CONTAINERS)]: pick('8080:80', '8080:81') } : {};

    return { encrypted, options, publish, rules: Object.fromEntries(rules) };
  };

  const names = NETWORKS.filter((name) => name === holder || below(rng, 8) > 0);
  return JSON.stringify({ networks: Object.fromEntries(names.map((name) => [name, networkOf(name)])) });
}

class Interruption extends Error {}

for (let round = 0; round < (IS_SOAK ? 40 : 4); round++) {
  const seed = testSeed() + round;

  await t.test(`no step is more open than the first and the last, with seed ${seed}`, async (test) => {
    const rng = new SeededRng(seed);
    const user = new Operator(test);
    const a = await user.add('a');
    await user.add('b', a);
    const admin = new FileUser(user, a);
    const read = async () => permissions(await readCluster(admin.api));

    const files = 20;
    const firstEncrypted = below(rng, files);
    for (let index = 0; index < files; index++) {
      const file = randomFile(rng, index >= firstEncrypted);
      const before = await admin.export();
      const states = [await read()];
      const interruptedAt = below(rng, 16);
      admin.beforeWrite = async () => {
        states.push(await read());
        if (states.length === interruptedAt) throw new Interruption('interrupted');
      };

      const result = await admin.apply(file, '--prune').catch((error: unknown) => {
        if (!(error instanceof Interruption)) throw error;
        return admin.apply(file, '--prune');
      });
      // The test below has this refusal.
      if (states.length === 1 && result.stderr.includes('cannot change in one run')) continue;

      const last = await read();
      const opened = states.flatMap((state) =>
        [...state].filter((each) => !states[0]!.has(each) && !last.has(each)),
      );

      const found = { status: result.status, opened, rest: (await admin.apply(file, '--dry-run')).stdout };
      if (
        !test.strictSame(found, { status: 0, opened: [], rest: MATCHES }, `file ${index}`, {
          before,
          file,
          result,
        })
      )
        return;
    }
  });
}

await t.test('an interrupted change from labels to deny is completed without --prune', async (test) => {
  const user = new Operator(test);
  const admin = new FileUser(user, await user.add('a'));
  const fileOf = (policy: string, group: string): string => `networks:
    red:
      options: { policy: ${policy} }
      rules: { web: { labels: { overlayd.groups: ${group} } }, old: { labels: { overlayd.allow: '' } } }`;
  test.match(await admin.apply(fileOf('labels', 'old')), { status: 0 });

  admin.writes = 0;
  admin.beforeWrite = () => {
    if (admin.writes === 2) throw new Interruption('interrupted');
  };
  await test.rejects(admin.apply(fileOf('deny', 'new')), /interrupted/);
  test.match(await admin.export(), "'*':");

  admin.beforeWrite = () => undefined;
  await admin.apply(fileOf('deny', 'new'));
  test.equal((await admin.apply(fileOf('deny', 'new'), '--dry-run')).stdout, MATCHES);
});

await t.test('egress hosts and groups change in two runs', async (test) => {
  const user = new Operator(test);
  const a = await user.add('a');
  await user.add('b', a);
  const admin = new FileUser(user, a);
  const fileOf = (host: string, group: string): string => `networks:
    red:
      options: { policy: deny, egress-via: internet@${host} }
      rules: { web: { labels: { overlayd.groups: ${group} } }, old: { labels: { overlayd.allow-out: '' } } }`;
  await admin.apply(fileOf('a', 'old'));

  test.match(await admin.apply(fileOf('b', 'new')), {
    status: 2,
    stderr: /line 3: .* cannot change in one run/,
  });
  test.match(await admin.apply(fileOf('b', 'old')), { status: 0 });
  test.match(await admin.apply(fileOf('b', 'new')), { status: 0 });
});
