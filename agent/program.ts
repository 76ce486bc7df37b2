/** The command line: registers all commands, and turns their errors into messages and exit codes. */
import { CommanderError } from 'commander';
import type { Command } from 'commander';
import { OverlaydError } from './platform/base/errors.ts';
import { VERSION } from './platform/base/version.ts';
import { verb } from './platform/cli/client-command.ts';
import { COMPLETE } from './platform/cli/completion.ts';
import { DEFAULT_SOCKET } from './platform/config/defaults.ts';
import { didYouMean } from './platform/config/nearest.ts';
import { EXIT, renderError } from './platform/cli/context.ts';
import type { CliContext } from './platform/cli/context.ts';
import { helpLayout, helpWidth } from './platform/cli/help.ts';
import { HOST_END } from './clients/deploy/remote/hidden-command.ts';

type Loader = (context: CliContext) => Promise<Command>;

/**
 * The commands by task, in the order of the help. Each has its own module, which is loaded when the command
 * is called or the help lists all commands.
 */
const GROUPS: Readonly<Record<string, Readonly<Record<string, Loader>>>> = {
  'Everyday:': {
    status: async (context) => (await import('./inspect/status/cli/status.ts')).statusCommand(context),
    networks: async (context) => {
      const { rangesCommand, reclaimCommand } = await import('./overlay/ipam/cli.ts');
      const { networksCommand } = await import('./overlay/networks/cli/networks.ts');
      return networksCommand(context, [rangesCommand(context), reclaimCommand(context)]);
    },
    containers: async (context) => {
      const { containersCommand } = await import('./inspect/listings/cli/containers.ts');
      const { allNames } = await import('./inspect/flows/cli/names.ts');
      const { hostNames } = await import('./inspect/status/cli/known-names.ts');
      return containersCommand(context, { allNames, hostNames });
    },
    services: async (context) => {
      const { claimCommand, publishCommand, unpublishCommand } = await import('./overlay/ports/cli.ts');
      const { servicesCommand } = await import('./inspect/listings/cli/services.ts');
      const { joinServiceCommand, leaveServiceCommand } = await import('./runtimes/manual/cli.ts');
      const { drainCommand } = await import('./commands/draining/cli.ts');
      const more = [
        drainCommand(context),
        publishCommand(context),
        unpublishCommand(context),
        claimCommand(context),
        joinServiceCommand(),
        leaveServiceCommand(),
      ];
      return servicesCommand(context, more);
    },
    deploy: async (context) => (await import('./clients/deploy/cli.ts')).deployCommand(context),
    compose: async (context) => {
      const { composeCommand } = await import('./clients/compose/cli.ts');
      const { withProjectCommands } = await import('./clients/deploy/operate/cli.ts');
      return withProjectCommands(composeCommand(context), context);
    },
    peers: async (context) => (await import('./inspect/status/cli/peers.ts')).peersCommand(context),
    doctor: async (context) => (await import('./inspect/doctor/cli.ts')).doctorCommand(context),
  },
  'Add and remove hosts:': {
    init: async (context) => (await import('./cluster/enrolment/cli/init.ts')).initCommand(context),
    invite: async (context) => (await import('./cluster/enrolment/cli/invite.ts')).inviteCommand(context),
    join: async (context) => (await import('./cluster/enrolment/cli/join.ts')).joinCommand(context),
    leave: async (context) => (await import('./cluster/enrolment/cli/leave.ts')).leaveCommand(context),
    'claim-state': async (context) => (await import('./run/clones/claim.ts')).claimStateCommand(context),
  },
  "Keep the cluster's set-up in a file:": {
    apply: async (context) => (await import('./clients/cluster-file/cli.ts')).applyCommand(context),
    export: async (context) => (await import('./clients/cluster-file/cli.ts')).exportCommand(context),
  },
  'Control who may talk to whom:': {
    flows: async (context) => (await import('./inspect/flows/cli/flows.ts')).flowsCommand(context),
    policy: async (context) => (await import('./commands/rules/cli/policy.ts')).policyCommand(context),
  },
  'Find a fault:': {
    explain: async (context) => (await import('./inspect/explain/cli.ts')).explainCommand(context),
    ping: async (context) => (await import('./inspect/status/cli/ping.ts')).pingCommand(context),
    capture: async (context) => (await import('./inspect/capture/cli.ts')).captureCommand(context),
    fdb: async (context) => (await import('./overlay/networks/cli/fdb.ts')).fdbCommand(context),
  },
  'Connect containers:': {
    attach: async (context) => (await import('./runtimes/attachments/cli.ts')).attachCommand(context),
    detach: async (context) => (await import('./runtimes/attachments/cli.ts')).detachCommand(context),
    'cni-config': async (context) => (await import('./runtimes/cni/cli.ts')).cniConfigCommand(context),
    plugins: async (context) => (await import('./runtimes/plugins/cli.ts')).pluginsCommand(context),
    'docker-command': async (context) => (await import('./runtimes/docker/cli.ts')).dockerCommand(context),
    'docker-cleanup': async (context) =>
      (await import('./runtimes/docker/mirror/cli.ts')).dockerCleanupCommand(context),
  },
  'Manage keys:': {
    identities: async (context) =>
      (await import('./cluster/identity/cli/identities.ts')).identitiesCommand(context),
    revoke: async (context) => (await import('./cluster/identity/cli/revoke.ts')).revokeCommand(context),
    keyring: async (context) => (await import('./cluster/keyring/cli.ts')).keyringCommand(context),
  },
  'Run the daemon:': {
    run: async (context) => (await import('./run/command.ts')).runCommand(context),
    config: async (context) => (await import('./run/config-command.ts')).configCommand(context),
    wait: async () => (await import('./inspect/status/cli/wait.ts')).waitCommand(),
  },
  'Other:': {
    demo: async (context) => (await import('./clients/demo/cli.ts')).demoCommand(context),
    version: async (context) => (await import('./run/version-command.ts')).versionCommand(context),
    completion: async (context) => (await import('./platform/cli/completion.ts')).completionCommand(context),
  },
};
const VERBS = new Map(
  Object.entries(GROUPS).flatMap(([group, verbs]) =>
    Object.entries(verbs).map(([name, load]) => [name, { group, load }] as const),
  ),
);
/** The short help names these commands without describing them. */
const RARE = [
  'claim-state',
  'fdb',
  'attach',
  'detach',
  'cni-config',
  'plugins',
  'docker-command',
  'docker-cleanup',
  'identities',
  'revoke',
  'keyring',
  'wait',
  'completion',
];
/** Names that other tools use for the same commands. */
const SYNONYMS: Readonly<Record<string, string>> = {
  ls: 'list',
  rm: 'remove',
  remove: 'rm',
  inspect: 'show',
  show: 'inspect',
};
const HELP = 'help';

/**
 * Builds the program with only the command `called`. If that name is unknown, the program has all commands
 * except the `omitted` ones.
 */
export async function buildProgram(
  context: CliContext,
  called?: string,
  omitted: readonly string[] = [],
): Promise<Command> {
  const program = verb('overlayd', 'One Ethernet for the containers of many hosts.', [
    'overlayd init                   create a cluster, and print a token',
    'overlayd join TOKEN             join it from another host',
    'overlayd networks create blue   create a network for all hosts',
    'overlayd status                 show the state of this host and its peers',
    'overlayd doctor                 find problems and how to fix them',
  ]).version(`overlayd ${VERSION}`, '-V, --version', 'show the version of this program');
  // The singular is accepted too: "network" means "networks".
  const name = [called, `${called?.replace(/y$/, 'ie')}s`].find(
    (each) => each !== undefined && VERBS.has(each),
  );
  const names = name === undefined ? [...VERBS.keys()].filter((each) => !omitted.includes(each)) : [name];
  const verbs = names.map((each) => VERBS.get(each)!);
  const commands = await Promise.all(
    verbs.map(async ({ group, load }) => (await load(context)).helpGroup(group)),
  );
  if (name !== undefined && name !== called) commands[0]?.alias(called!);
  // The program that "compose exec" runs may get the argument --version.
  program.enablePositionalOptions(name === 'compose');
  for (const command of commands) program.addCommand(command);
  program.commandsGroup('Other:').helpCommand('help [verb...]', 'show help for a command, like --help');
  configure(program, context);
  return program;
}

/**
 * Commander copies settings only to subcommands that it creates itself, but these are created in their own
 * files.
 */
function configure(command: Command, context: CliContext): void {
  command
    .exitOverride()
    .configureHelp(helpLayout())
    .configureOutput({
      writeOut: context.out,
      writeErr: context.err,
      getOutHelpWidth: () => helpWidth(context.width),
      getErrHelpWidth: () => helpWidth(context.errWidth),
      outputError: (text) => context.err(renderError(usageError(command, text))),
    })
    .helpOption('-h, --help', 'show this help');
  for (const child of command.commands) {
    child.helpCommand(false);
    const synonym = SYNONYMS[child.name()];
    if (synonym !== undefined && !command.commands.some((other) => other.name() === synonym))
      child.alias(synonym);
    configure(child, context);
  }
}

/** Converts a message of Commander, such as "error: unknown option '-x'", to an OverlaydError. */
function usageError(command: Command, text: string): OverlaydError {
  // A default subcommand receives an unknown subcommand as its argument.
  const { parent } = command;
  const [word = ''] = parent?.args ?? [];
  if (parent && text.includes('too many arguments') && !subcommandOf(parent, word))
    return usageError(parent, `unknown command '${word}'${didYouMean(word, namesOf(parent))}`);
  if (command.name() === 'compose' && text.includes('too many arguments')) {
    const [first = ''] = command.args;
    const advice =
      first === 'up' ? ' (did you mean "overlayd deploy"?)' : didYouMean(first, namesOf(command));
    return usageError(command, `unknown command '${first}'${advice}`);
  }
  const message = text
    .trim()
    .replace(/^error: /, '')
    .replace(/\s*\(did you mean (?:one of )?([^"?]+)\?\)$/i, ' (did you mean "$1"?)');
  const usage = command.createHelp().commandUsage(command);
  const isLeaving = command.name() === 'leave' && message.includes('too many arguments');
  const removal = isLeaving ? 'To remove another host, run "overlayd peers rm HOST". ' : '';
  const hosts = /unknown command '(node|host)s?'/.test(message)
    ? '"overlayd peers" lists the hosts. '
    : removal;
  const isRotation = command.name() === 'keyring' && message.includes("'rotate'");
  const keys = isRotation
    ? 'Gossip keys rotate automatically, at the interval of the setting "gossip-rekey-interval". '
    : '';
  return new OverlaydError('OVL_USAGE', message, {
    hint: `${hosts}${keys}Usage: ${usage}; see --help for details.`,
  });
}

/**
 * The command that `help VERB SUBVERB` or `VERB help` refers to, if the command line is such a help request.
 */
function askedAbout(program: Command, argv: readonly string[]): Command | undefined {
  const isFirst = argv[0] === HELP;
  let command = program;
  for (const word of isFirst ? argv.slice(1) : argv) {
    const child = subcommandOf(command, word);
    if (child === undefined) {
      if (isFirst) command.error(`unknown command '${word}'${didYouMean(word, namesOf(command))}`);
      // If the command takes arguments, "help" may be an argument, such as the name of a network.
      return word === HELP && command.registeredArguments.length === 0 ? command : undefined;
    }
    command = child;
  }
  return isFirst ? command : undefined;
}

/** The commands that the short help or the version can do without. Loading their modules takes time. */
function unusedBy(argv: readonly string[]): readonly string[] {
  const line = argv.join(' ');
  if (['--version', '-V'].includes(line)) return [...VERBS.keys()];
  return [HELP, '--help', '-h'].includes(line) ? RARE : [];
}

function shortenHelp(program: Command): void {
  const more = `\nOther commands: ${RARE.join(', ')}.\n"overlayd help --all" describes all commands.`;
  program.configureHelp(helpLayout(RARE)).addHelpText('after', more);
}

/** Prints the completion candidates for the scripts of `overlayd completion`. */
async function complete(words: readonly string[], context: CliContext): Promise<void> {
  const { candidatesFor } = await import('./platform/cli/candidates.ts');
  const { printable } = await import('./platform/cli/output.ts');
  const { knownNames } = await import('./inspect/status/cli/known-names.ts');
  const [first, ...rest] = words;
  const line = first === HELP && rest.length > 0 ? rest : words;
  const program = await buildProgram(context, line.length > 1 ? line[0] : undefined);
  const names = knownNames(context.environment['OVERLAYD_SOCKET'] ?? DEFAULT_SOCKET);
  for (const { word, description = '' } of await candidatesFor(program, line, names))
    context.out(
      `${[word, ...(description === '' ? [] : [printable(description)])].join('\t')}\n`,
      'verbatim',
    );
}

const subcommandOf = ({ commands }: Command, word: string): Command | undefined =>
  commands.find((each) => [each.name(), ...each.aliases()].includes(word));
const namesOf = ({ commands }: Command): string[] => commands.map((command) => command.name());

/** Fits the hint of an error about the daemon to the state of this host. */
async function withAdvice(error: OverlaydError, { environment }: CliContext): Promise<OverlaydError> {
  const isAbsent = error.code === 'OVL_DAEMON_UNREACHABLE' && 'socket' in error.details;
  if (!isAbsent && error.code !== 'OVL_SERVICE_FAILED') return error;
  const { chooseConfigFile } = await import('./platform/config/files/default-file.ts');
  const { explainAbsence, withHint } = await import('./inspect/doctor/absent-daemon.ts');
  const configFile = chooseConfigFile(undefined, environment).path;
  if (isAbsent) return withHint(error, (await explainAbsence(error, { environment, configFile })).hint);
  const { startProblems } = await import('./inspect/doctor/examine.ts');
  const problems = await startProblems(environment, configFile).catch(() => []);
  const lines = problems.map(({ what, cure }) => (cure === undefined ? what : `${what}. ${cure}`));
  return lines.length === 0 ? error : withHint(error, lines.join('\n  '));
}

/** Runs one command line (without node and script); returns the exit code. */
export async function runCli(argv: readonly string[], context: CliContext): Promise<number> {
  try {
    if (argv[0] === COMPLETE) {
      await complete(argv.slice(1), context);
      return EXIT.good;
    }
    if (argv[0] === HOST_END) {
      await (await import('./clients/deploy/remote/host-end.ts')).serveStandardStreams(context.environment);
      return EXIT.good;
    }
    const program = await buildProgram(context, argv[argv[0] === HELP ? 1 : 0], unusedBy(argv));
    const wantsAll = /^(help|--help|-h) --all$/.test(argv.join(' '));
    if (!wantsAll) shortenHelp(program);
    const asked = wantsAll ? program : askedAbout(program, argv);
    if (asked !== undefined) {
      asked.outputHelp();
      return EXIT.good;
    }
    await program.parseAsync([...argv], { from: 'user' });
    return context.exitCode;
  } catch (error) {
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.good : EXIT.usage;
    if (error instanceof OverlaydError) {
      context.err(renderError(await withAdvice(error, context)));
      return error.exitCode;
    }
    // An unexpected error is a bug, so print the stack trace.
    context.err(`overlayd: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}\n`);
    return EXIT.failed;
  }
}
