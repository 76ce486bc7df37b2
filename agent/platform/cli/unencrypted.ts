/** The flag that turns the option `--encrypted` off. */
import { Option } from 'commander';

export function unencryptedOption(description: string): Option {
  return new Option('--unencrypted', description).conflicts('encrypted');
}

/** The options of a command, with `--unencrypted` as a value of `encrypted`. */
export function withEncryption<Options extends { readonly unencrypted?: unknown }>({
  unencrypted,
  ...options
}: Options): Omit<Options, 'unencrypted'> {
  return unencrypted === true ? { ...options, encrypted: false } : options;
}
