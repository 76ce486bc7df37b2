/** The flag that turns the option `--encrypted` off. */
import { Option } from 'commander';

export function unencryptedOption(description: string): Option {
  return new Option('--unencrypted', description).conflicts('encrypted').implies({ encrypted: false });
}
