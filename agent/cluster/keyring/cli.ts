/** `overlayd keyring`: manages the gossip keys by fingerprint. Key material is never shown. */
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import type { Command } from 'commander';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { readKeyringFile } from '../../platform/config/files/keyring-file.ts';
import { operatorLines } from '../../platform/config/files/operator-file.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import type { KeyringEntry } from './schemas.ts';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import { forEachName } from '../../platform/cli/several.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printRows, printable } from '../../platform/cli/output.ts';
import type { Column } from '../../platform/cli/output.ts';
import { keyringApi } from './api.ts';

interface AddOptions extends ClientOptions {
  readonly file?: string;
  readonly generate?: true;
}

const KEY_BYTES = 32;

export function keyringCommand(context: CliContext): Command {
  const keyring = clientVerb(
    'keyring',
    'list the gossip encryption keys, or change them in a cluster with a keyring file',
    [
      'overlayd keyring ls',
      'overlayd keyring add --generate --file /etc/overlayd/new-key    then: use, and remove the old one',
      'overlayd keyring use 3f1c',
      'overlayd keyring remove a9d0',
    ],
  );
  keyring.addHelpText(
    'after',
    '\nA closed cluster rotates its keys itself, and refuses add, use and remove.',
  );
  keyring.addCommand(listCommand(context), { isDefault: true });
  keyring.addCommand(addCommand(context));
  const use = 'encrypt with this key once all hosts have it';
  keyring.addCommand(keyCommand(context, 'use', use, 'overlayd keyring use 3f1c', '<KEY>'));
  const remove = 'remove this key from all hosts once none encrypts with it';
  keyring.addCommand(keyCommand(context, 'remove', remove, 'overlayd keyring remove a9d0 0b77', '<KEY...>'));
  return keyring;
}

function listCommand(context: CliContext): Command {
  return clientVerb('ls', 'list the keys of this host, and which hosts lack or use them', [
    'overlayd keyring ls',
    'overlayd keyring ls -o json',
  ]).action(async (_: unknown, command: Command) => {
    const options: ClientOptions = command.optsWithGlobals();
    const entries = await withClient(options.socket, (client) => client.ask(keyringApi.list));
    printRows(context, options, entries, COLUMNS);
  });
}

function addCommand(context: CliContext): Command {
  const examples = [
    'openssl rand -base64 32 | overlayd keyring add',
    'overlayd keyring add --file /etc/overlayd/new-key',
    'overlayd keyring add --generate --file /etc/overlayd/new-key',
  ];
  return clientVerb(
    'add',
    'distribute an additional key to all hosts: one base64 line on stdin or in a file',
    examples,
  )
    .option('--file <FILE>', 'read the key from this file (0600); with --generate: write it there')
    .option('--generate', 'generate a new key; without --file it is never shown')
    .action(async (_: unknown, command: Command) => {
      const options: AddOptions = command.optsWithGlobals();
      if (options.file === undefined && options.generate !== true && process.stdin.isTTY)
        context.err('overlayd: enter the key as one line of base64, then Ctrl-D:\n');
      const key = newKey(options);
      const entry = await withClient(options.socket, (client) =>
        client.ask(keyringApi.add, { body: { key } }),
      );
      report(context, options, entry, 'added');
    });
}

/** A command on one key: `use` or `remove`. */
function keyCommand(
  context: CliContext,
  verb: 'use' | 'remove',
  what: string,
  example: string,
  keys: '<KEY>' | '<KEY...>',
): Command {
  return clientVerb(verb, what, [example])
    .argument(keys, 'fingerprint from "overlayd keyring ls", or its first digits')
    .action(async (fingerprints: string | string[], _: unknown, command: Command) => {
      const options: ClientOptions = command.optsWithGlobals();
      await forEachName(context, options, [fingerprints].flat(), {
        ask: (client, fingerprint) => client.ask(keyringApi[verb], { body: { fingerprint } }),
        show: (entry) => report(context, options, entry, `to be ${verb}d`),
      });
    });
}

function newKey({ file, generate }: AddOptions): string {
  if (generate === true) {
    const key = randomBytes(KEY_BYTES).toString('base64');
    if (file !== undefined) writeNew(file, key);
    return key;
  }
  if (file === undefined) {
    const lines = operatorLines(readFileSync(0), 'stdin', 'KEYRING');
    return lines.map(({ text }) => text).join('\n');
  }
  const [key, ...more] = readKeyringFile(file);
  if (key === undefined || more.length > 0) {
    throw new OverlaydError('OVL_KEYRING_INVALID', `${file} has ${more.length + 1} keys`, {
      hint: 'Use a file that contains only the key to add.',
      exitCode: 2,
    });
  }
  return Buffer.from(key.reveal()).toString('base64');
}

function writeNew(file: string, key: string): void {
  try {
    writeFileSync(file, `${key}\n`, { mode: 0o600, flag: 'wx' });
  } catch (cause) {
    throw new OverlaydError('OVL_KEYRING_UNWRITABLE', `cannot write ${file}: ${reasonOf(cause)}`, {
      hint: 'Choose a new file in a directory that you can write to.',
      exitCode: 2,
      cause,
    });
  }
}

function report(context: CliContext, options: ClientOptions, entry: KeyringEntry, what: string): void {
  if (options.output === 'json') printJson(context, entry);
  else {
    const { fingerprint, missing } = entry;
    const wait = missing.length === 0 ? '' : `; still missing on ${printable(listedHosts(missing))}`;
    context.out(`key ${fingerprint} ${what}${wait}\n`);
  }
}

const COLUMNS: readonly Column<KeyringEntry>[] = [
  { title: 'KEY', value: ({ fingerprint }) => fingerprint },
  { title: 'STATE', value: ({ state }) => state },
  { title: 'FROM', value: ({ origin }) => origin },
  { title: 'BITS', value: ({ bits }) => bits },
  { title: 'MISSING AT', value: ({ missing }) => printable(missing.join(',')) },
  { title: 'PRIMARY OF', wide: true, value: ({ primaryOf }) => printable(primaryOf.join(',')) },
];
