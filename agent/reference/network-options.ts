/** docs/reference/network-options.md: the options of networks, from the tables that define them. */
import { valueLevel } from '../../proto/networks/options.ts';
import { NETWORK_OPTIONS, OPTION_KEYS, defaultText, optionText } from '../overlay/networks/options.ts';
import type { OptionKey, OptionValues } from '../overlay/networks/options.ts';
import { code, table } from './markdown.ts';

const WARNS = 'no, but overlayd warns of its loss';

/** The settings that are not stored as labels. */
const OTHER_ROWS = [
  [
    '[`encrypted`](encryption.md#encrypted-networks)',
    'traffic between hosts is encrypted; default: on in a closed or keyring cluster; `encrypted=false` opts out',
    'yes, but never off',
    'yes',
  ],
  ['`vni=N`', 'the VXLAN network identifier; default: a free one', 'no', 'no'],
  [
    '`mtu=N`',
    'the MTU of the containers, like `com.docker.network.driver.mtu`; default: the largest that fits',
    'no',
    'no',
  ],
  ['`name=NAME`', "the network's name in the cluster, if it differs from its name in Docker", 'no', 'no'],
  [
    'the flag [`--internal`](routing.md#internal-networks)',
    'the network has no outbound access and no published ports',
    'no',
    WARNS,
  ],
  [
    "overlayd's flag [`--allow-out`](policy.md#a-list-for-the-whole-network)",
    'containers reach only each other and the listed destinations',
    'yes',
    'yes, like all stored rules',
  ],
];

export function networkOptionsPage(): string {
  const driverOnly = Object.values(NETWORK_OPTIONS).filter(({ isDriverOnly }) => isDriverOnly);
  const missing = ['name', ...driverOnly.map(({ name }) => name)].map(code).join(' and ');
  const titles = [
    '`--opt`',
    'Meaning',
    '[Changes on a running network](networks.md#changing-a-network)',
    '[Inherited](networks.md#what-a-new-network-inherits)',
  ];

  return [
    '# Network options',
    '`docker network create` and `podman network create` take these options after `--opt`. ' +
      `${code('overlayd networks create')} takes them too, but has the flags ${code('--vni')} and ${code('--mtu')}, and lacks ${missing}.`,
    table(titles, [...OPTION_KEYS.flatMap(optionRows), ...OTHER_ROWS]),
    'Each option also works as a label of the network, such as `--label overlayd.encrypted=false`, except with the setting `docker-socket: none`.',
  ].join('\n\n');
}

function optionRows(key: OptionKey): string[][] {
  const { values, page, letter } = NETWORK_OPTIONS[key];
  const undo = code(optionText(key, defaultText(key)));
  const change = letter === undefined ? 'no' : `yes; ${undo} ends it`;

  return values.map(({ value, help }) => {
    const link = `[${code(optionText(key, value))}](${page})`;
    return [link, help, change, inheritanceOf(key, value)];
  });
}

function inheritanceOf(key: OptionKey, value: OptionValues[OptionKey]): string {
  const isInherited = NETWORK_OPTIONS[key].protection !== undefined && valueLevel(key, `${value}`) > 0;
  return isInherited ? 'yes' : 'no';
}
