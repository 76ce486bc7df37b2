/** Finds the commands, flags and settings in source files, pages and scripts, and collects their faults. */
import { parse as parseYaml } from 'yaml';
import { updateOf } from '../../agent/overlay/networks/cli/networks-update.ts';
import { commandsIn } from '../../agent/platform/base/printed-commands.ts';
import { unknownVariables } from '../../agent/platform/config/environment.ts';
import { parseConfigFile } from '../../agent/platform/config/files/file.ts';
import { OPTIONS } from '../../agent/platform/config/options.ts';
import { DOCKER_FLAGS, FOREIGN_TEXTS, OTHER_VARIABLES, PAGES_OF_FLAGS, readersOf } from './readers.ts';
import { FLAGS, driverOptionProblem, pathOf, refusal, settingProblem, usageProblem } from './parser.ts';
import { simpleCommands, unparsable } from './shell.ts';
import { STAND_IN, readSource } from './source-texts.ts';
import type { SourceText } from './source-texts.ts';

const FLAG = /(?<![\w-])--[a-z][a-z0-9-]*[a-z0-9]/g;
/** The words before a command that tell the reader to type it. */
const INSTRUCTION = /(?:\b(?:run|type|try|repeat|use|(?<!ed )with)(?: first| again)?|:) \[?["`]?$/i;
/** A quoted sentence about overlayd, or the prologue of the enrolment handshake. */
const SENTENCE = /^overlayd (?:is|was|has|does|did|cannot|could|on|enrol) /;
const ALL_FLAGS = new Set([...FLAGS.values()].flatMap((flags) => [...flags]));
const DAEMON_FLAGS = new Set(OPTIONS.map(({ flag }) => `--${flag}`));
const isOfDaemonOnly = (flag: string): boolean =>
  DAEMON_FLAGS.has(flag) && [...FLAGS].every(([path, flags]) => path === 'run' || !flags.has(flag));

/** In a page, a synopsis such as `invite [--worker | --reusable]` stands for each of its alternatives. */
function alternatives(code: string): string[] {
  const [optional, choices = ''] = / \[(-[^\]]*)\]/.exec(code) ?? [];
  if (optional === undefined) return [code];
  return choices.split(' | ').flatMap((choice) => alternatives(code.replace(optional, ` ${choice}`)));
}

export class Audit {
  /** Each begins with file and line. */
  readonly #faults = new Set<string>();
  /** The place of each command line. */
  readonly #lines = new Map<string, string>();
  readonly dockerCommands: { readonly where: string; readonly words: readonly string[] }[] = [];
  readonly counts = { commands: 0, settings: 0 };

  faults(): string[] {
    for (const line of unparsable([...this.#lines.keys()]))
      this.#report(this.#lines.get(line)!, line, 'the shell cannot parse this');
    return [...this.#faults];
  }

  source(file: string, source: string): void {
    const { texts, settings } = readSource(file, source);
    for (const { line, key, value, isInFunction } of settings) {
      this.counts.settings++;
      if (key !== STAND_IN) this.#report(`${file}:${line}`, key, settingProblem(key, value));
      if (!isInFunction) this.#report(`${file}:${line}`, key, 'named before the daemon knows its sources');
    }
    const examples = texts.filter(({ role, text }) => role === 'item' && text.startsWith('overlayd '));
    const isCli = /\b(?:verb|clientVerb)\(/.test(source);
    const own = isCli ? examples.map(({ text }) => pathOf(text.split(' ').slice(1))) : [];
    for (const text of texts) {
      const where = `${file}:${text.line}`;
      const rest = this.#message(where, text.text, text.role);
      if (!FOREIGN_TEXTS.test(file)) this.#flags(where, text, rest, [...own, ...readersOf(file)]);
    }
  }

  /** A script, a unit or a manifest: its messages and comments, and the lines that call overlayd. */
  script(file: string, source: string): void {
    for (const [index, raw] of source.split('\n').entries()) {
      const where = `${file}:${index + 1}`;
      const line = raw.replaceAll('\\"', '"');
      for (const { 1: command = '', index: at } of line.matchAll(/["`](overlayd [^"`]*)["`]/g))
        if (!SENTENCE.test(command)) this.#command(where, command, !INSTRUCTION.test(line.slice(0, at)));
      const call = /(?:^\s*|echo ' +|-- |bin\/)(overlayd [^']*)/.exec(line)?.[1]?.split(/ {2,}/)[0];
      if (call !== undefined && pathOf(call.split(' ').slice(1)) !== '') this.#command(where, call, false);
    }
  }

  page(file: string, source: string): void {
    const lineAt = (index: number): number => source.slice(0, index).split('\n').length;
    const pieces = /^ *```(\w*)\n([^]*?)^ *```|`([^`\n]+)`/gm;
    for (const { 1: language, 2: block, 3: code = '', index } of source.matchAll(pieces)) {
      const line = lineAt(index);
      const before = source.slice(Math.max(0, index - 20), index);
      if (block === undefined)
        for (const each of alternatives(code.replaceAll('\\|', '|'))) this.#inline(file, line, each, before);
      else if (language === 'yaml') this.#yaml(`${file}:${line}`, block);
      else if (language === '' || language === 'sh') this.#block(file, line + 1, block);
    }
  }

  #inline(file: string, line: number, code: string, before: string): void {
    const where = `${file}:${line}`;
    const words = code.split(' ');
    const isMention = !/\b(?:run|type) \[?$/i.test(before);
    const [, key, value] = /^([a-z][a-z-]*): "?([^\s"]+)"?$/.exec(code) ?? [];
    this.#variables(where, code);
    if (key !== undefined) {
      // A key that begins with "x-" belongs to a Compose file.
      if (OPTIONS.some((each) => each.key === key) || (key.includes('-') && !key.startsWith('x-')))
        this.#report(where, code, settingProblem(key, value));
    } else if (code.startsWith('--')) {
      // The manifest of Kubernetes has the flag --kubernetes.
      for (const flag of code.match(FLAG) ?? [])
        if (isOfDaemonOnly(flag) && flag !== '--kubernetes' && !PAGES_OF_FLAGS.test(file))
          this.#report(where, flag, 'only "overlayd run" has this flag; name the key');
      this.#options(where, code);
    } else if (words.length > 1 && pathOf(words) !== '') {
      // Without the word overlayd, only a subcommand or a flag tells a command from other words.
      if (pathOf(words).includes(' ') || code.includes(' --'))
        this.#command(where, `overlayd ${code}`, isMention);
    } else if (
      !SENTENCE.test(code) &&
      /^(?:sudo |[A-Z_]+=\S+ )*(?:overlayd|docker|podman|kubectl|helm|systemctl|ip|iptables|nft|ufw|firewall-cmd) /.test(
        code,
      )
    )
      this.#command(where, code, isMention);
  }

  /** A block with prompts shows output too. */
  #block(file: string, first: number, block: string): void {
    const prompt = /^\s*[\w-]*[#$] (?=\S)/;
    const hasPrompts = /^\s*(?:[\w-]+#|[\w-]*\$) /m.test(block);
    let line = first;
    for (const text of block.split(/(?<!\\)\n/)) {
      const where = `${file}:${line}`;
      line += text.split('\n').length;
      const typed = text
        .replaceAll('\\\n', ' ')
        .replace(hasPrompts ? prompt : /^/, '')
        .trim();
      this.#variables(where, typed);
      const isTyped = hasPrompts
        ? prompt.test(text)
        : /^(?:sudo |[A-Z_]+=\S+ )*(?:overlayd|docker|podman|kubectl|helm|systemctl) /.test(typed);
      if (isTyped && !SENTENCE.test(typed))
        for (const each of alternatives(typed)) this.#command(where, each, false);
      else this.#message(where, typed, undefined);
    }
  }

  #yaml(where: string, block: string): void {
    const keys = Object.keys(
      (parseYaml(block, { logLevel: 'error', uniqueKeys: false }) as object | null) ?? {},
    );
    const isKey = (key: string): boolean => OPTIONS.some((each) => each.key === key);
    // Compose has the key "networks" too, as a map.
    if (keys.some((key) => isKey(key) && (key !== 'networks' || /^networks:\s*[-[]/m.test(block))))
      this.#report(
        where,
        'this configuration',
        refusal(() => parseConfigFile(block, 'block')),
      );
  }

  /** Checks the commands in a message, and returns the text without them. */
  #message(where: string, text: string, role: SourceText['role']): string {
    let rest = text;
    this.#variables(where, text);
    const lines = text.replaceAll(/^ *(?:sudo )?/gm, '');
    for (const { 0: whole, 1: short = '' } of text.matchAll(/"([a-z-]+ [^"]*--[^"]*)"/g)) {
      if (pathOf(short.split(' ')) === '') continue;
      this.#command(where, `overlayd ${short}`, true);
      rest = rest.replace(whole, '');
    }
    for (const { command: found, index } of commandsIn(lines)) {
      const isQuoted = lines[index - 1] === '"';
      // An example of the help may be followed by its explanation.
      const command = found.split(/ {2,}/)[0]!;
      const [program, ...words] = command.split(' ');
      const isKnown = program === 'overlayd' && pathOf(words) !== '';
      const isCommand = isQuoted || isKnown || role === 'fix' || / -[a-z-]/.test(command);
      if (!isCommand || SENTENCE.test(command)) continue;
      const isInstruction = isQuoted
        ? INSTRUCTION.test(lines.slice(0, index))
        : role !== undefined || index > 0;
      this.#command(where, command, !isInstruction && !command.includes(' --'));
      rest = rest.replace(command, '');
    }
    this.#options(where, rest);
    for (const { 1: key = '' } of text.matchAll(/\bsettings? "([a-z-]+)"/g))
      this.#report(where, key, settingProblem(key, undefined));
    return rest;
  }

  /** A flag outside a command must belong to the reader's command, or to one that the text names. */
  #flags(where: string, { text, isReport }: SourceText, rest: string, readers: readonly string[]): void {
    const named = commandsIn(text).flatMap(({ command }) =>
      command.startsWith('overlayd ') ? [pathOf(command.split(' ').slice(1))] : [],
    );
    const commands = [...named, ...(isReport ? [] : readers)];
    const isProse = /(?:^|\s)[a-zA-Z]+,? [a-z]+\b|^[A-Z][a-z]+ /.test(rest);
    for (const { 0: flag, index } of rest.matchAll(FLAG)) {
      // This defines an option of Commander, or is a match of iptables.
      if (/^--\S+ </.test(rest) || /"-m \w+ $/.test(rest.slice(0, index))) continue;
      // A flag without a sentence is a piece of a command, unless it names a setting.
      if (!isProse && (!DAEMON_FLAGS.has(flag) || flag === '--encrypted')) continue;
      if (commands.some((path) => FLAGS.get(path)?.has(flag))) continue;
      const isDockers =
        commands.includes('docker') || (/docker|podman/i.test(text) && !DAEMON_FLAGS.has(flag));
      if (isDockers && DOCKER_FLAGS.has(flag)) continue;
      // "kube-proxy's --cluster-cidr" names the program of the flag.
      if (rest.slice(0, index).endsWith("'s ") && !ALL_FLAGS.has(flag)) continue;
      this.#report(where, flag, `the reader's command lacks this flag, in: ${text}`);
    }
  }

  /** An option outside a command is one of `networks update` or of the driver. */
  #options(where: string, text: string): void {
    for (const { 1: option = '' } of text.matchAll(/--opt (egress-via=[\w@+./:-]*\w|[\w=-]+=[\w-]+)/g))
      if (refusal(() => updateOf({ opt: [option] })) !== undefined)
        this.#report(where, `--opt ${option}`, driverOptionProblem(option));
  }

  #variables(where: string, text: string): void {
    for (const name of text.match(/\bOVERLAYD_[A-Z_]*[A-Z]\b/g) ?? [])
      if (
        !name.includes(STAND_IN) &&
        unknownVariables({ [name]: '' }).length > 0 &&
        !OTHER_VARIABLES.test(`${where} ${name}`)
      )
        this.#report(where, name, 'the daemon has no such variable');
  }

  #command(where: string, line: string, isMention: boolean): void {
    this.#lines.set(line, where);
    for (const [program, ...words] of simpleCommands(line)) {
      if (program === 'overlayd') {
        this.counts.commands++;
        this.#report(where, line, usageProblem(words, isMention));
      } else if (program === 'docker' || program === 'podman') {
        if (program === 'docker') this.dockerCommands.push({ where, words });
        if (!/^network create .*(?:-d|--driver) overlayd/.test(words.join(' '))) continue;
        for (const [i, word] of words.entries())
          if (word === '--opt' || word === '-o')
            this.#report(where, line, driverOptionProblem(words[i + 1] ?? ''));
      }
    }
  }

  #report(where: string, subject: string, problem: string | undefined): void {
    if (problem !== undefined) this.#faults.add(`${where}: ${subject}: ${problem}`);
  }
}
