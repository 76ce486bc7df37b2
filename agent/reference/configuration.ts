/**
 * docs/reference/configuration.md: the options of the daemon, from the table that its flags are made from.
 */
import { DEFAULT_CONFIG } from '../platform/config/defaults.ts';
import { OPTIONS } from '../platform/config/options.ts';
import type { OptionRow } from '../platform/config/options.ts';
import { NETWORK, STATIC_PEER } from '../platform/config/reference.ts';
import { code, table } from './markdown.ts';

export function configurationPage(): string {
  const reloadable = OPTIONS.filter((option) => option.reloadable === true).map(({ key }) => code(key));
  return [
    '# Configuration',
    'Each option of `overlayd run` is a flag, an environment variable and a key of the configuration file. Flags override variables, ' +
      'and variables override the file. A list replaces the list from a source with lower precedence. ' +
      '[overlayd.yaml](../../packaging/overlayd.yaml) is a file with all keys.',
    '| | Example |\n| --- | --- |\n| Flag | `--gossip-port 7956` |\n| Variable | `OVERLAYD_GOSSIP_PORT=7956`; items of a list are separated by spaces |\n| File | `gossip-port: 7956` |',
    `The file is the one that ${code('--config')} or ${code('OVERLAYD_CONFIG')} names, or else ${code(DEFAULT_CONFIG)} if it exists. An empty name means no file.`,
    'Durations are written `30s`, `12h`, `1h 30m` or `7d`.',
    '## Check and reload',
    '`overlayd config check` checks the file, and `overlayd config show` prints the values in use. `systemctl reload overlayd`, or SIGHUP, applies a changed file completely or not at all. The log says why a reload was refused.',
    `A reload reads the keyring and identities files again, and can change these keys: ${reloadable.join(', ')}.`,
    'A reload adds and removes networks, but changes only the `gateway`, `host-gateway` and `ip-range` of an existing one. A removed network is deleted with the TAP that overlayd created for it, unless containers use it.',
    '## Keys',
    table(['Key', 'Default', 'Meaning'], OPTIONS.map(optionRow)),
    '## networks',
    'A list in the file. As a flag: `--network name=blue,vni=100,subnet=10.50.0.0/16,encrypted`.',
    fieldTable(NETWORK),
    '## static-peers',
    'A list in the file. As a flag: `--static-peer 192.0.2.20,network=overlay,mac=02:00:00:00:00:09`.',
    fieldTable(STATIC_PEER),
  ].join('\n\n');
}

function optionRow(option: OptionRow): string[] {
  const { key, flag, description, default: fallback = '' } = option;
  const name = flag === key ? code(key) : `${code(key)}, flag ${code(`--${flag}`)}`;
  return [name, fallback, description];
}

function fieldTable(fields: typeof NETWORK): string {
  const rows = Object.entries(fields).map(([field, [example, meaning]]) => [
    code(field),
    code(example),
    meaning,
  ]);
  return table(['Key', 'Example', 'Meaning'], rows);
}
