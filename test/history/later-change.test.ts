/** The rule of proto/stamp.ts, for every command that uses it. Each case changes all settings at once. */
import t from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { portsApi } from '../../agent/overlay/ports/api.ts';
import { removalApi } from '../../agent/overlay/removal/api.ts';
import type { Daemon, Host } from './host.ts';
import { CONTACT_MS } from './knowledge.ts';
import { Operator, membersOn } from './operator.ts';
import { optionsIn, rulesOn } from './promises.ts';
import { join, start } from './steps.ts';

/** The two values of each setting. A command may repeat the usual one. */
type Value = 'other' | 'usual';

interface Setting {
  readonly set: (daemon: Daemon, isOther: boolean) => unknown;
  readonly isOther: (daemon: Daemon) => boolean;
  /** The winner of equal stamps, which released hosts compute too. A hash decides between stored rules. */
  readonly tie?: Value;
}

const SETTINGS: Record<string, Setting> = {
  option: {
    set: (daemon, isOther) =>
      daemon.api(networksApi.update, { guard: isOther ? 'default' : 'strict' }, 'red'),
    isOther: ({ networks }) => optionsIn(networks.open.definitions.find('red')!).guard !== 'strict',
    tie: 'usual',
  },
  rules: {
    set: ({ ruleCommands }, isOther) =>
      isOther
        ? ruleCommands.remove('red', false)
        : ruleCommands.apply('red', { entries: [{ name: 'db', allow: ['host:80'] }] }),
    isOther: (daemon) => rulesOn(daemon, 'red') === '',
  },
  port: {
    set: (daemon, isOther) =>
      daemon.api(
        isOther ? portsApi.unpublish : portsApi.publish,
        { ports: [{ protocol: 'tcp', hostPort: 80, port: 80 }] },
        'box1',
      ),
    isOther: ({ servicePorts }) => servicePorts.list().length === 0,
    tie: 'other',
  },
  grant: {
    set: (daemon, isOther) =>
      daemon.api(clusterApi.setRole, {
        name: 'p',
        role: 'worker',
        force: true,
        allowedNetworks: isOther ? ['blue', 'red'] : ['red'],
      }),
    isOther: ({ cluster }) => cluster.node.members().get('p')!.grant!.networks.includes('blue'),
    tie: 'usual',
  },
  revocation: {
    set: (daemon, isOther) =>
      isOther
        ? daemon.api(identityApi.revoke, { node: 'e', undo: true })
        : daemon.api(removalApi.remove, { name: 'e' }),
    isOther: ({ cluster }) => cluster.node.members().has('e'),
    tie: 'usual',
  },
};

// The worker p and the host e are only the subjects of commands, and stay down.
const operator = new Operator(t);
const a = await operator.add('a');
const [b, c, d] = [await operator.add('b', a), await operator.add('c', a), await operator.add('d', a)];
const administrators = [a, b, c, d];
(await operator.add('e', a)).kill();
const worker = operator.machine('p');
const invitation = await operator.ask(a, clusterApi.invite, { worker: true, allowedNetworks: ['red'] });
await join(operator.world, worker, invitation.token);
await operator.wait(3);
worker.kill();
await operator.ask(a, networksApi.create, {
  name: 'red',
  labels: { 'overlayd.mesh': 'true', 'overlayd.policy': 'off' },
});
await operator.ask(a, networksApi.create, { name: 'blue' });
await operator.run(a);
await operator.wait(3);

async function set(host: Host, value: Value): Promise<void> {
  for (const setting of Object.values(SETTINGS))
    await operator.on(host, (daemon) => setting.set(daemon, value === 'other'));
  await operator.wait(1);
}

function setClock(host: Host, errorSeconds: number): void {
  host.machine.clockErrorMs = errorSeconds * 1_000;
}

/** Each case starts with the usual values. The fast clock comes last, because its stamps stay ahead. */
const CASES: readonly (readonly [title: string, winner: Value | 'tie', steps: () => Promise<void>])[] = [
  [
    'the later change wins after a partition',
    'other',
    async () => {
      operator.cut(a);
      await set(b, 'usual');
      await set(a, 'other');
    },
  ],
  [
    'a repeated value wins against an earlier change that has not arrived',
    'usual',
    async () => {
      operator.cut(a);
      await set(b, 'other');
      await set(a, 'usual');
    },
  ],
  [
    'a change outlives its author, although the responsible hosts announce an older one',
    'other',
    async () => {
      operator.cut(c, d);
      await set(c, 'other');
      await operator.wait(3);
      for (const host of [c, d]) host.kill();
      operator.cut();
      await start(operator.world, d);
    },
  ],
  [
    'a host with a slow clock replaces the value that it knows',
    'other',
    async () => {
      setClock(b, -3_600);
      await set(b, 'other');
    },
  ],
  [
    'all hosts choose the same of two changes with equal stamps',
    'tie',
    async () => {
      for (const host of [a, b]) setClock(host, -3_600);
      operator.cut(a);
      await set(b, 'usual');
      await set(a, 'other');
    },
  ],
  [
    'a host replaces the value of a fast clock',
    'other',
    async () => {
      setClock(b, 3_600);
      await set(b, 'usual');
      await operator.wait(3);
      await set(a, 'other');
    },
  ],
];

/** For each setting, the distinct values on the running administrators. */
function valuesOf({ isOther }: Setting): Value[] {
  const values = administrators.flatMap(({ daemon }) =>
    daemon ? (isOther(daemon) ? 'other' : 'usual') : [],
  );
  return [...new Set(values)];
}

/** Ends the partition, and waits until the hosts agree on the values, and then on their stamps. */
async function heal(): Promise<void> {
  operator.cut();
  const isAgreed = (): boolean => Object.values(SETTINGS).every((setting) => valuesOf(setting).length === 1);
  for (let ms = 0; ms < CONTACT_MS && !isAgreed(); ms += 1_000) await operator.wait(1);
  await operator.wait(5);
}

for (const [title, winner, steps] of CASES)
  await t.test(title, async (test) => {
    for (const host of administrators) {
      setClock(host, 0);
      await start(operator.world, host);
    }
    await set(a, 'usual');
    await heal();
    test.notOk(
      Object.values(SETTINGS).flatMap(valuesOf).includes('other'),
      'the case starts with the usual values',
    );
    await steps();
    await heal();
    for (const [name, setting] of Object.entries(SETTINGS)) {
      const values = valuesOf(setting);
      test.strictSame(values, [winner === 'tie' ? (setting.tie ?? values[0]) : winner], name);
    }
  });

await t.test('a demotion with a slow clock replaces the list from before a promotion', async (test) => {
  await operator.ask(a, clusterApi.setRole, { name: 'p', role: 'admin' });
  await operator.wait(3);
  setClock(b, -3_600);
  await operator.on(b, (daemon) => SETTINGS['grant']!.set(daemon, false));
  await operator.wait(3);
  test.strictSame(valuesOf(SETTINGS['grant']!), ['usual']);
});

await t.test('a host with a slow clock replaces its admission when it changes its name', async (test) => {
  setClock(b, -3_600);
  await operator.restart(b, 'z');
  test.equal(membersOn(a), 'a c d e p z');
});
