/** Every command in a message or a page is one that the reader can type. */
import { spawnSync } from 'node:child_process';
import { readFileSync, readdirSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { join, relative } from 'node:path';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { Audit } from '../printed/audit.ts';
import { DOCKER_FLAGS } from '../printed/readers.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
/** Parsing takes most of the time, so a file must have a string that may matter. */
const MAY_PRINT =
  /^(?!\s*(?:\/?\*|\/\/|import )).*(?:--[a-z]|overlayd |OVERLAYD_|setting\(|setAndRestart\(|cure|hint|fix\b|["'`](?:docker|systemctl|ip) )/m;
/** These are sources of generated pages, which are checked as pages. */
const MARKDOWN_SOURCES = /^agent\/(reference\/|platform\/base\/findings\/drop-reasons\.ts)/;

function filesIn(directory: string, recursive = true): string[] {
  return readdirSync(join(ROOT, directory), { recursive, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(ROOT, join(parentPath, name)));
}

const audit = new Audit();
const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8');
for (const file of [...filesIn('agent'), ...filesIn('proto')]) {
  if (file.endsWith('.html')) audit.script(file, read(file));
  if (!/\.[jt]s$/.test(file) || MARKDOWN_SOURCES.test(file)) continue;
  const source = read(file);
  if (MAY_PRINT.test(source)) audit.source(file, source);
}
for (const file of [...filesIn('packaging'), ...filesIn('examples')]) audit.script(file, read(file));
for (const file of [...filesIn('.', false), ...filesIn('docs')])
  if (file.endsWith('.md')) audit.page(file, read(file));

void tap.test(
  'all printed commands parse, and messages name only flags that their readers have',
  async (t) => {
    const faults = audit.faults();
    for (const fault of faults) t.comment(fault);
    t.equal(faults.length, 0, 'the faults are listed above');
    t.ok(audit.counts.commands > 1000, `${audit.counts.commands} commands of overlayd were found`);
    t.ok(audit.counts.settings > 50, `${audit.counts.settings} settings were found`);
  },
);

void tap.test('bad texts are found', async (t) => {
  const faultsOf = (plant: (planted: Audit) => void): string => {
    const planted = new Audit();
    plant(planted);
    return planted.faults().join('\n');
  };
  const inSource = (code: string, file = 'agent/a.ts'): string =>
    faultsOf((planted) => planted.source(file, `\nconst f = (x, y) => (${code});`));
  const inPage = (text: string): string => faultsOf((planted) => planted.page('a.md', `\n${text}`));
  const bad: [faults: string, expected: RegExp][] = [
    [inSource(`'See "overlayd netwerks ls".'`), /^agent\/a\.ts:2: .*unknown command/],
    [inSource(`'Run "overlayd services unpublish".'`), /missing required argument/],
    [inSource(`'"overlayd revoke --undo" helps.'`), /missing required argument/],
    [inSource(`({ cure: 'overlayd peers rm a b' })`), /too many arguments/],
    [inSource(`'Run "overlayd attach blue".'`), /required option '--netns/],
    [inSource(`'Run "overlayd peers -o yaml".'`), /Allowed choices/],
    [inSource(`'Run "overlayd peers demote a --no-networks --all-networks".'`), /cannot be used with/],
    [inSource('`Run "overlayd peers rm ${x}${y ? " --force" : " --now"}".`'), /unknown option '--now'/],
    [inSource(`'Run "overlayd networks create a --opt guard=on".'`), /off or strict/],
    [inSource(`'Run "overlayd networks update a --opt mtu=1400".'`), /cannot be set/],
    [inSource(`'Run "docker network create -d overlayd --opt mash a".'`), /unknown --opt mash/],
    [inSource(`'Run "ip link delete <name>".'`), /the shell cannot parse/],
    [inSource(`'Set another --node-name.'`), /--node-name: the reader's command lacks/],
    [inSource(`({ cure: 'Add --ttl to it.' })`, 'agent/cluster/enrolment/invitations.ts'), /lacks/],
    [inSource(`setting('node-nome')`), /no key "node-nome"/],
    [inSource(`setting('io', 'fast')`), /expected batch/],
    [inPage('Use `networks update NAME --polcy deny`.'), /^a\.md:2: .*unknown option/],
    [inPage('Run `overlayd peers rm`.'), /missing required argument/],
    [inPage('```\na# sudo overlayd invite | ssh b overlayd jion -\n```'), /^a\.md:3: .*unknown command/],
    [inPage('Set `--host-link off`.'), /name the key/],
    [inPage('Set `host-link: never`.'), /expected on or off/],
    [inPage('Set `OVERLAYD_HOSTLINK`.'), /no such variable/],
    [inPage('```yaml\nnode-name: a\njion: [b]\n```'), /jion/],
    [faultsOf((planted) => planted.script('a.sh', `echo '  overlayd config chek'`)), /unknown command/],
  ];
  for (const [faults, expected] of bad) t.match(faults, expected);
  t.equal(inSource(`'"overlayd services unpublish" closes ports.'`), '', 'a mention needs no arguments');
  t.equal(inSource(`'Add --ttl to it.'`, 'agent/cluster/enrolment/invitations.ts'), '', 'invite has --ttl');
});

/** Empty without Docker. The client asks no daemon, because its socket is this device. */
function dockerHelp(words: readonly string[]): string {
  const env = { PATH: process.env['PATH'], DOCKER_HOST: 'unix:///dev/null' };
  return spawnSync('docker', [...words, '--help'], { env, encoding: 'utf8' }).stdout ?? '';
}

const DOCKER_GROUP = /^(network|plugin|swarm|service|node|stack|image)$/;
/** Compose and Buildx are separate programs, and the flag needs Docker 28. */
const MAY_BE_MISSING = /^(compose|buildx|--gw-priority)$/;
const creation = dockerHelp(['network', 'create']);

void tap.test('Docker has the printed flags', { skip: creation === '' && 'needs docker' }, async (t) => {
  const helps = new Map([['network create', creation]]);
  const has = (command: string, flag: string): boolean =>
    new RegExp(`${flag}\\s`).test(helps.getOrInsertComputed(command, () => dockerHelp(command.split(' '))));
  const faults = audit.dockerCommands.flatMap(({ where, words }) => {
    const command = words.slice(0, DOCKER_GROUP.test(words[0] ?? '') ? 2 : 1).join(' ');
    // The words after the image or the container belong to another program.
    const end = words.findIndex(
      (word) => /^(overlayd:|curl$|wget$|sh$)/.test(word) || (command === 'exec' && word === 'overlayd'),
    );
    const flags = words
      .slice(0, end === -1 ? undefined : end)
      .flatMap((word) => /^--[a-z][\w-]*/.exec(word) ?? []);
    return flags
      .filter((flag) => !MAY_BE_MISSING.test(command) && !MAY_BE_MISSING.test(flag) && !has(command, flag))
      .map((flag) => `${where}: "docker ${command}" has no flag ${flag}`);
  });
  t.strictSame(faults, []);
  t.ok(helps.size > 3, 'several commands were checked');
  t.strictSame(
    [...DOCKER_FLAGS].filter((flag) => !has('network create', flag) && !has('run', flag)),
    [],
  );
});
