/**
 * `overlayd compose` with real daemons and real versions of Compose, but without Docker. Compose itself says
 * what it would start, and the tests follow each fix as it is printed.
 */
import { chownSync, existsSync, readdirSync, statSync, symlinkSync } from 'node:fs';
import type { Test } from 'tap';
import tap from 'tap';
import type { ComposeResult } from '../../../agent/clients/compose/generate.ts';
import type { Daemon } from '../../../agent/clients/demo/hosts.ts';
import { until } from '../../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../../agent/clients/demo/testbed.ts';
import { expectMatch } from '../../match.ts';
import { testbedFor } from '../support/cluster.ts';
import {
  COMPOSE_1,
  COMPOSE_2,
  ComposeShell,
  NEWEST_COMPOSE,
  composeProblem,
  printed,
} from '../support/commands/compose-shell.ts';
import { rootTest } from '../support/guard.ts';
import { WAIT_MS, startAlone } from '../support/cluster/tokens.ts';

tap.setTimeout(900_000);

const OVERRIDE = 'compose.override.yaml';
const PROJECT = `x-hosts: [h1]
services:
  db: { image: postgres }
  web: { image: nginx, x-hosts: [h1, h2], depends_on: [db] }
`;
const SHIPPED = 'services:\n  db: { image: postgres }\n  web: { image: nginx }\n';
const OWN_OVERRIDE = 'services:\n  web: { labels: { mine: kept } }\n';
const FILE_LIST = /(COMPOSE_FILE=\S+)/;

interface Model {
  readonly name: string;
  readonly services: Record<string, { readonly scale?: number; readonly labels?: Record<string, string> }>;
  readonly networks: Record<string, { readonly name: string; readonly external?: boolean }>;
}

async function modelOf(shell: ComposeShell, compose = 'docker-compose'): Promise<Model> {
  return JSON.parse((await shell.must(`${compose} config --format json`)).stdout) as Model;
}

/** The services of which Compose would start containers. */
async function started(shell: ComposeShell, compose?: string): Promise<string[]> {
  const { services } = await modelOf(shell, compose);
  return Object.keys(services).filter((name) => services[name]!.scale !== 0);
}

async function generate(shell: ComposeShell, flags = ''): Promise<ComposeResult> {
  return JSON.parse((await shell.must(`overlayd compose -o json ${flags}`)).stdout) as ComposeResult;
}

/** The hosts of each service. */
async function placement(shell: ComposeShell, flags?: string): Promise<Record<string, string>> {
  const { services } = await generate(shell, flags);
  return Object.fromEntries(services.map(({ name, hosts }) => [name, hosts.join(' ')]));
}

/** Returns the error of a command that must fail, and must leave the directory as it was. */
async function refusal(
  t: Test,
  shell: ComposeShell,
  code: string,
  line = 'overlayd compose',
): Promise<string> {
  const files = (): string[][] =>
    readdirSync(shell.directory, { withFileTypes: true })
      .filter((entry) => !entry.isDirectory())
      .map(({ name }) => [name, shell.read(name)]);
  const before = files();
  const { status, stdout, stderr } = await shell.run(line);
  t.ok(status === 1 || status === 2, stderr);
  t.match(stderr, `(${code})`);
  t.strictSame([stdout, files()], ['', before], 'nothing has changed');
  return stderr;
}

/** Each scenario gets a function that opens a shell on h2, with this text as compose.yaml. */
const SCENARIOS: Record<string, (t: Test, open: (project?: string) => ComposeShell) => Promise<void>> = {
  async 'the override, a repetition, and a changed project'(t, open) {
    const shell = open(PROJECT);
    t.match(await shell.run('overlayd compose'), {
      status: 0,
      stdout: `SERVICE   HOSTS    HERE\ndb        h1       no\nweb       h1, h2   yes\nWrote ${OVERRIDE} for host h2. Start its services with "docker-compose up -d".\n`,
      stderr: /^$/,
    });
    t.match(await modelOf(shell), {
      services: { db: { scale: 0 }, web: { labels: { 'overlayd.service': 'web' } } },
      networks: { default: { name: /^shop$/, external: true } },
    });

    const { ino } = statSync(shell.path(OVERRIDE));
    t.strictSame(await generate(shell), {
      project: 'shop',
      host: 'h2',
      file: OVERRIDE,
      changed: false,
      services: [
        { name: 'db', hosts: ['h1'], local: false, containersPerHost: 1, profiles: [] },
        { name: 'web', hosts: ['h1', 'h2'], local: true, containersPerHost: 1, profiles: [] },
      ],
      networks: [{ key: 'default', name: 'shop' }],
      warnings: [],
      command: 'docker-compose up -d',
    });
    t.equal(statSync(shell.path(OVERRIDE)).ino, ino, 'a repetition does not write');

    shell.save('compose.yaml', 'services:\n  cache: { image: redis, x-hosts: h2 }\n');
    t.match(await generate(shell, '--network overlay'), { changed: true });
    t.strictSame(await started(shell), ['cache'], 'the former services do not come back from the override');
    t.equal((await modelOf(shell)).networks['default']?.name, 'overlay');
  },

  async 'anchors, variables, profiles, replicas, and a file from Windows'(t, open) {
    const project = `x-hosts: \${MAIN}
x-edge: &edge { image: nginx, x-hosts: "\${EDGE}" }
services:
  "no": { <<: *edge, labels: ['price=$$5', overlayd.service=front], container_name: edge }
  many: { image: a, deploy: { replicas: 3 } }
  scaled: { image: a, scale: 2 }
  cpu: { image: a, profiles: [cpu], container_name: model }
  gpu: { image: a, profiles: [gpu], container_name: model, x-hosts: [H2] }
`;
    const shell = open();
    shell.save('docker-compose.yml', `\uFEFF${project.replaceAll('\n', '\r\n')}`);
    shell.save('.env', 'MAIN=h1\r\nEDGE=h1,h2\r\n');
    await generate(shell);
    t.strictSame(await started(shell, 'docker-compose --profile cpu'), ['no']);
    t.strictSame(await started(shell, 'docker-compose --profile gpu'), ['gpu', 'no']);
    t.strictSame((await modelOf(shell)).services['no']?.labels, {
      price: '$$5',
      'overlayd.service': 'front',
    });

    shell.save(OVERRIDE, `\uFEFF${shell.read(OVERRIDE).replaceAll('\n', '\r\n')}`);
    t.match(await shell.run('overlayd compose'), { status: 0 }, 'other line ends are no edit');
  },

  async 'the hosts of a shipped file in a second file, and another project name'(t, open) {
    const shell = open(SHIPPED);
    t.match(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), 'service "db" has no host');
    shell.save('hosts.yaml', 'x-hosts: [h1]\nservices:\n  web: { x-hosts: [h2] }\n');
    const result = await generate(shell, '-f compose.yaml -f hosts.yaml -p overlay');
    t.strictSame([result.command, result.warnings], ['docker-compose up -d', []]);
    t.strictSame(await started(shell), ['web']);
    t.match(await modelOf(shell), { name: 'overlay', networks: { default: { name: /^overlay$/ } } });
    const again = printed(shell.read(OVERRIDE), /run: (.*)/);
    t.match((await shell.must(again)).stdout, 'is up to date', 'the file names its command');
  },

  async 'a second file replaces hosts and constraints'(t, open) {
    const shell = open(`services:
  db: { image: a, deploy: { placement: { constraints: [node.role == manager] } } }
  web: { image: a, x-hosts: [h2] }
`);
    t.match(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), 'the constraint "node.role == manager"');
    shell.save(
      'hosts.yaml',
      `services:
  db: { x-hosts: [h2], deploy: { placement: { constraints: !reset [] } } }
  web: { x-hosts: !override [h1] }
`,
    );
    await generate(shell, '-f compose.yaml -f hosts.yaml');
    t.strictSame(await started(shell), ['db']);
  },

  async 'a later x-hosts replaces an earlier or an extended one'(t, open) {
    const shell = open(`x-hosts: [h1]
x-first: &first { image: a, x-hosts: [h1] }
services:
  primary: { <<: *first }
  standby: { extends: primary, x-hosts: [h2] }
  heir: { extends: standby }
  far: { extends: { file: lib/base.yaml, service: middle } }
  moved: { <<: *first }
  text: { image: a, x-hosts: h1 }
  plain: { image: a }
  reset: { <<: *first }
  replaced: { <<: *first }
  sloppy:
    image: a
    x-hosts: [h1,
    h2]#both
    command: "sleep
    1"
`);
    shell.save(
      'lib/base.yaml',
      'services: { middle: { extends: { file: root.yaml, service: root }, x-hosts: ["${FAR}"] } }',
    );
    shell.save('lib/root.yaml', 'services: { root: { image: a, x-hosts: [h1] } }');
    shell.save('.env', 'FAR=h2\n');
    shell.save(
      'hosts.yaml',
      `x-hosts: [h2]
services:
  moved: { x-hosts: [h2] }
  reset: { x-hosts: !reset null }
  replaced: !override { image: a }
---
services:
  text: { x-hosts: [h2] }
`,
    );
    const onSecond = ['far', 'heir', 'moved', 'plain', 'replaced', 'reset', 'standby', 'text'];
    t.strictSame(await placement(shell, '-f compose.yaml -f hosts.yaml'), {
      ...Object.fromEntries(onSecond.map((name) => [name, 'h2'])),
      primary: 'h1',
      sloppy: 'h1 h2',
    });
  },

  async 'a string after a list is obeyed or refused'(t, open) {
    const project = 'services:\n  a: { image: a, x-hosts: [h1] }\n  b: { extends: a, x-hosts: h2 }\n';
    const shell = open(project);
    const { status, stderr } = await shell.run('overlayd compose');
    if (status !== 0) {
      const key = printed(stderr, /Write the later key as "(.*?) HOSTS"/);
      shell.save('compose.yaml', project.replace('x-hosts: h2', `${key} h2`));
    }
    t.strictSame(await placement(shell), { a: 'h1', b: 'h2' });
  },

  async 'the top of an included file places its services'(t, open) {
    const main = (...entries: string[]): string =>
      `x-hosts: [h1]\ninclude: [${entries.join(', ')}]\nservices: { main: { image: a } }\n`;
    const shell = open(
      main('"${PARTS}/compose.yaml"', 'plain.yaml', '{ path: [vendor.yaml, hosts.yaml], env_file: two.env }'),
    );
    shell.save('.env', "PARTS='my $parts'\n");
    shell.save('my $parts/.env', 'HOST=h2\n');
    shell.save(
      'my $parts/compose.yaml',
      'x-hosts: ${HOST:-h1}\ninclude: [inner.yaml]\nservices: { part: { image: a }, own: { image: a, x-hosts: [h1] } }',
    );
    shell.save('my $parts/inner.yaml', 'services: { inner: { image: a } }');
    shell.save('plain.yaml', 'services: { plain: { image: a } }');
    shell.save('vendor.yaml', 'x-hosts: [h1]\nservices: { vendor: { image: a } }');
    shell.save('hosts.yaml', 'x-hosts: ["${OTHER}"]');
    shell.save('two.env', 'OTHER=h2\n');
    t.strictSame(await placement(shell), {
      inner: 'h2',
      main: 'h1',
      own: 'h1',
      part: 'h2',
      plain: 'h1',
      vendor: 'h2',
    });

    shell.save('compose.yaml', main('{ path: plain.yaml, x-hosts: [h2] }'));
    t.match(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), 'Move the key to the top of plain.yaml');
    shell.save('compose.yaml', main('plain.yaml', 'hosts.yaml'));
    shell.save('hosts.yaml', 'x-hosts: [h2]\ninclude: [plain.yaml]');
    t.match(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), 'different default hosts: h2 or h1');
    shell.save('compose.yaml', main('hosts.yaml'));
    t.strictSame(await placement(shell), { main: 'h1', plain: 'h2' });
    shell.save('hosts.yaml', 'x-host: [h2]\ninclude: [plain.yaml]');
    t.match(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), 'the top of hosts.yaml has the key "x-host"');
  },

  async "the files of another host's services may be missing"(t, open) {
    const shell = open(`x-hosts: [h1]
services:
  db.main: { image: a, env_file: db.env, secrets: [key], volumes: ['data:/data'], networks: [lan] }
  app: { build: { context: ., args: [TOKEN] }, image: app, env_file: db.env, volumes: ['data:/data'], scale: 2 }
  worker: { image: app, x-hosts: [h2], env_file: worker.env, depends_on: [db.main] }
  debug: { image: a, x-hosts: [h2], env_file: debug.env, profiles: [debug] }
secrets: { key: { file: key.txt } }
volumes: { data: { external: true } }
networks: { lan: { external: true } }
`);
    t.match(await refusal(t, shell, 'OVL_COMPOSE_FAILED'), 'worker.env');
    shell.save('worker.env', 'A=1\n');
    await shell.must('TOKEN=classified overlayd compose');
    t.notMatch(shell.read(OVERRIDE), 'classified');
    const model = await modelOf(shell);
    t.strictSame(['volumes' in model, 'secrets' in model], [false, false]);
    t.strictSame(Object.keys(model.networks), ['default']);
    t.match(
      model.services['app'],
      { build: { context: shell.directory }, scale: 0 },
      'the worker needs its image',
    );
    t.strictSame(await started(shell), ['worker']);
    const images = (await shell.must('docker-compose config --images')).stdout.trimEnd().split('\n');
    t.strictSame([...new Set(images)], ['app'], '"up --pull always" fetches no other image');
  },

  async 'the default hosts do not double a service that stores data'(t, open) {
    const project = `x-hosts: [h1, h2]
services:
  db: { image: a, volumes: [/data] }
  web: { image: a, volumes: ['./site:/site'] }
`;
    const shell = open(project);
    const message = await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT');
    t.match(message, '"db" (a writable volume at /data), "web" (a writable bind mount at /site)');
    const fixed = project
      .replace('[/data]', `[/data], ${printed(message, /such as "(.*?)"/)}`)
      .replace(':/site', `:/site${printed(message, /only read needs "(.*?)"/)}`);
    shell.save('compose.yaml', fixed);
    t.strictSame(await placement(shell), { db: 'h1', web: 'h1 h2' });
  },

  async 'a file that Compose does not find by itself'(t, open) {
    const shell = open();
    shell.save("my $tack's/stack.yml", `name: shop\n${PROJECT}`);
    const { command } = await generate(shell, String.raw`-f my\ \$tack\'s/stack.yml`);
    t.strictSame(await started(shell, command.replace(/ up -d$/, '')), ['web'], command);

    shell.save('my $tack.yml', PROJECT);
    const { warnings } = await generate(shell, "-f 'my $tack.yml'");
    shell.save('.env', `${printed(warnings.join(), /add the line (.*) to the file \.env/)}\n`);
    t.strictSame(await started(shell), ['web'], 'with the line, plain commands work');
    t.match(await generate(shell), { command: 'docker-compose up -d', warnings: { length: 0 } });
  },

  async 'COMPOSE_FILE without the override'(t, open) {
    const shell = open(SHIPPED);
    shell.save('hosts.yaml', PROJECT);
    shell.save('.env', 'COMPOSE_FILE=compose.yaml:hosts.yaml\n');
    const assignment = printed(await refusal(t, shell, 'OVL_COMPOSE_FILE_LIST'), FILE_LIST);
    await shell.must(`${assignment} overlayd compose`);
    shell.save('.env', `${assignment}\n`);
    t.match(await generate(shell), { changed: false });
    t.strictSame(await started(shell), ['web']);
  },

  async "the user's own override, under each of its names"(t, open) {
    const names = [
      OVERRIDE,
      'compose.override.yml',
      'docker-compose.override.yml',
      'docker-compose.override.yaml',
    ];
    for (const name of names) {
      const shell = open(PROJECT);
      shell.save(name, OWN_OVERRIDE);
      const message = await refusal(t, shell, 'OVL_COMPOSE_OVERRIDE');
      if (name === OVERRIDE) await shell.must(printed(message, /"(mv [^"]*)"/));
      shell.save('.env', `${printed(message, FILE_LIST)}\n`);
      await shell.must(printed(message, /"(overlayd compose[^"]*)"/));
      t.match((await modelOf(shell)).services, { db: { scale: 0 }, web: { labels: { mine: 'kept' } } }, name);
    }
  },

  async 'an override that the list omits stays unused'(t, open) {
    const shell = open(PROJECT);
    shell.save(OVERRIDE, OWN_OVERRIDE);
    shell.save('.env', 'COMPOSE_FILE=compose.yaml\n');
    const message = await refusal(t, shell, 'OVL_COMPOSE_OVERRIDE');
    await shell.must(printed(message, /"(mv [^"]*)"/));
    shell.save('.env', `${printed(message, FILE_LIST)}\n`);
    await generate(shell);
    t.strictSame((await modelOf(shell)).services['web']?.labels, { 'overlayd.service': 'web' });
  },

  async 'an override in another directory, an edited one, and a link'(t, open) {
    const apart = open(PROJECT);
    apart.save(OVERRIDE, OWN_OVERRIDE);
    apart.save('host/.keep', '');
    apart.save('.env', `COMPOSE_FILE=compose.yaml:${OVERRIDE}:host/${OVERRIDE}\n`);
    t.match(await generate(apart), { file: `host/${OVERRIDE}` });
    t.match((await modelOf(apart)).services, { db: { scale: 0 }, web: { labels: { mine: 'kept' } } });

    const shell = open(PROJECT);
    await generate(shell);
    shell.save(OVERRIDE, `${shell.read(OVERRIDE)}volumes: { mine: {} }\n`);
    const message = await refusal(t, shell, 'OVL_COMPOSE_OVERRIDE');
    await shell.must(printed(message, /"(rm [^"]*)"/));
    t.match(await generate(shell), { changed: true });

    const linked = open(PROJECT);
    symlinkSync(shell.path(OVERRIDE), linked.path(OVERRIDE));
    t.match(await refusal(t, linked, 'OVL_COMPOSE_OVERRIDE'), 'is your own file');
  },

  async 'bad input leaves the former override'(t, open) {
    t.match(await refusal(t, open(), 'OVL_COMPOSE_NO_FILE'), 'there is no Compose file');
    const shell = open(PROJECT);
    await generate(shell);
    await refusal(t, shell, 'OVL_USAGE', 'overlayd compose -f -');
    await refusal(t, shell, 'OVL_USAGE', "overlayd compose --network '$HOME'");
    t.match(await refusal(t, shell, 'OVL_COMPOSE_FAILED', 'overlayd compose -f nope.yaml'), 'nope.yaml');

    const cases = [
      ['services: [', 'OVL_COMPOSE_FAILED', 'yaml'],
      [PROJECT.replace('[db]', '[dbb]'), 'OVL_COMPOSE_FAILED', 'undefined service "dbb"'],
      [
        PROJECT.replace('h2', 'h22'),
        'OVL_COMPOSE_PLACEMENT',
        '"h22", which is not in the cluster (did you mean',
      ],
      [PROJECT.replace(', x-hosts', ', x-Hosts'), 'OVL_COMPOSE_PLACEMENT', '"x-Hosts" instead of x-hosts'],
      [PROJECT.replace('[h1]', '${UNSET}'), 'OVL_COMPOSE_PLACEMENT', 'must list at least one host'],
    ] as const;
    for (const [project, code, cause] of cases) {
      shell.save('compose.yaml', project);
      t.match(await refusal(t, shell, code), cause);
    }
  },

  async 'the fixes for a service without a host and for another constraint'(t, open) {
    const constrained = (text: string): string =>
      `services:\n  db: { image: a, deploy: { placement: { constraints: ["${text}"] } } }\n`;
    const shell = open(SHIPPED);
    const line = printed(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), /Add "(.*?)"/);
    shell.save('compose.yaml', `${line}\n${SHIPPED}`);
    expectMatch(t, await generate(shell), { services: [{ local: true }, { local: true }] });

    shell.save('compose.yaml', constrained('node.labels.disk == ssd'));
    const constraint = printed(await refusal(t, shell, 'OVL_COMPOSE_PLACEMENT'), /Replace it with "(.*?)"/);
    shell.save('compose.yaml', constrained(constraint));
    expectMatch(t, await generate(shell), { services: [{ local: true }] });
  },

  async 'the warnings for the short forms of a file'(t, open) {
    const shell = open(`x-hosts: [h2]
services:
  db: { image: a, x-hosts: [h1], volumes: ['data:/data'] }
  backup: { image: a, volumes: ['data:/data:ro'] }
  linked: { image: a, links: ['db:database'] }
  mounts: { image: a, volumes_from: ['db:ro'] }
  sidecar: { image: a, network_mode: 'service:db' }
  waits: { image: a, depends_on: { db: { condition: service_healthy } } }
volumes: { data: }
`);
    const { stderr } = await shell.must('overlayd compose');
    expectMatch(t, stderr.trimEnd().split('\n'), [
      'volume "data" is used by "backup" (on h2), "db" (on h1)',
      'service "linked" has links to "db", which does not run on h2',
      'service "mounts" has volumes_from for "db"',
      'service "sidecar" has network_mode for "db"',
      'service "waits" has depends_on with service_healthy for "db"',
    ]);
  },

  async "root gives the file to the directory's owner"(t, open) {
    const shell = open(PROJECT);
    chownSync(shell.directory, 1234, 2345);
    await shell.must('umask 077; overlayd compose');
    const { uid, gid, mode } = statSync(shell.path(OVERRIDE));
    t.strictSame([uid, gid, mode & 0o777], [1234, 2345, 0o644]);
    t.strictSame(readdirSync(shell.directory).sort(), [OVERRIDE, 'compose.yaml']);
  },
};

function shellWith(daemon: Daemon, compose: string | undefined, project?: string): ComposeShell {
  const shell = new ComposeShell(daemon, compose === undefined ? {} : { compose });
  if (project !== undefined) shell.save('compose.yaml', project);
  return shell;
}

async function untilNoWarnings(shell: ComposeShell): Promise<void> {
  await until('the warnings end', WAIT_MS, async () => (await generate(shell)).warnings.length === 0);
}

rootTest('overlayd compose', testbedProblem()?.message ?? composeProblem(), async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const first = await startAlone(daemons, testbed.addHost(), ['--init']);
  const addHost = async (...flags: string[]): Promise<Daemon> => {
    const { token } = await first.json<{ token: string }>('invite', ...flags);
    const daemon = await startAlone(daemons, testbed.addHost(), ['--join', token]);
    await daemon.ready(daemons.length - 1);
    return daemon;
  };
  await first.ready();
  await first.json('networks', 'create', 'shop');
  const second = await addHost();
  await untilNoWarnings(shellWith(second, COMPOSE_2, PROJECT));
  const administrator = shellWith(first, undefined);

  for (const [version, compose] of Object.entries({
    'Compose 2': COMPOSE_2,
    'newest Compose': NEWEST_COMPOSE,
  })) {
    for (const [name, scenario] of Object.entries(SCENARIOS))
      await t.test(`${version}: ${name}`, (t) =>
        scenario(t, (project) => shellWith(second, compose, project)),
      );
  }

  await t.test("Debian 12's Compose 1, and no Compose", async (t) => {
    const old = shellWith(second, COMPOSE_1, PROJECT);
    t.match(
      await refusal(t, old, 'OVL_COMPOSE_VERSION'),
      /needs Docker's Compose 2 or newer.* version 1\.29/,
    );
    t.match(
      await refusal(t, shellWith(second, undefined, PROJECT), 'OVL_COMPOSE_MISSING'),
      'Install Compose 2',
    );
  });

  await t.test('the lines that create and correct the networks of a stack file', async (t) => {
    const stack = (settings: string): string => `services:
  db: { image: a, restart: always, networks: [back], deploy: { placement: { constraints: [node.hostname == h1] } } }
networks:
  back: { driver: overlay, attachable: true, ${settings} }
`;
    const shell = shellWith(
      first,
      NEWEST_COMPOSE,
      stack("driver_opts: { encrypted: 'false' }, ipam: { config: [{ subnet: 10.91.0.0/24 }] }"),
    );
    const create = async (): Promise<unknown> =>
      shell.must(printed((await shell.must('overlayd compose')).stderr, /does not exist.*Create it: (.*)/));
    expectMatch(t, (await generate(shell)).networks, [
      { name: 'shop_back', create: /^overlayd networks create/ },
    ]);
    t.ok(existsSync(shell.path(OVERRIDE)), 'the override is written although the network is missing');
    await create();
    expectMatch(t, await first.json('networks', 'inspect', 'shop_back'), {
      subnet: '10.91.0.0/24',
      encrypted: false,
    });

    shell.save('compose.yaml', stack("driver_opts: { encrypted: '' }"));
    await shell.must(
      printed(await refusal(t, shell, 'OVL_NETWORK_DIFFERS'), /not encrypted[^]*?"(overlayd .*?)"/),
    );
    t.strictSame((await generate(shell)).warnings, []);

    shell.save('compose.yaml', stack("internal: true, driver_opts: { encrypted: '' }"));
    await shell.must(
      printed(await refusal(t, shell, 'OVL_NETWORK_DIFFERS'), /not internal[^]*?"(overlayd .*?)"/),
    );
    await create();
    t.match(await first.json('networks', 'inspect', 'shop_back'), { internal: true, encrypted: true });
    t.strictSame((await generate(shell)).warnings, []);
  });

  await t.test('a worker', async (t) => {
    const worker = await addHost('--worker', '--networks', 'overlay');
    const project = 'name: jobs\nservices:\n  agent: { image: a, deploy: { mode: global } }\n';
    const shell = shellWith(worker, NEWEST_COMPOSE, project);
    const { services, warnings } = await generate(shell);
    t.strictSame(services[0]?.hosts, ['h1', 'h2', 'h3']);
    await administrator.must(printed(warnings.join('\n'), /Create it on an administrator: (.*)/));
    await until('the worker knows the network', WAIT_MS, async () => {
      const { warnings: now, networks } = await generate(shell);
      return networks[0]?.create === undefined && now.length === 1;
    });
    await administrator.must(printed(warnings.join('\n'), /may not use.*"(overlayd .*?)"/));
    await untilNoWarnings(shell);
  });

  await t.test('a host that is stopped or down keeps its services, unlike a removed one', async (t) => {
    const [, , worker, crashing] = [...daemons, await addHost()];
    const project = 'services:\n  agent: { image: a, deploy: { mode: global } }\n';
    const shell = shellWith(first, NEWEST_COMPOSE, project);
    await generate(shell);
    await worker!.stop();
    await administrator.must('overlayd peers rm h3');
    await second.stop();
    await crashing!.stop('SIGKILL');
    await until('no other host is up', WAIT_MS, async () => {
      const { alive, suspect } = (await first.status()).peers;
      return alive + suspect === 0;
    });
    const { changed, services, warnings } = await generate(shell);
    t.strictSame([changed, services[0]?.hosts], [false, ['h1', 'h2', 'h4']]);
    expectMatch(t, warnings.toSorted(), ['host h2 is down', 'host h4 is down']);
    t.match(await shellWith(second, NEWEST_COMPOSE, PROJECT).run('overlayd compose'), { status: 3 });
  });
});
