/**
 * Generates the annotated configuration file packaging/overlayd.yaml (`npm run docs`) from the option table
 * and the schemas.
 */
import { environmentName } from '../base/setting.ts';
import { OPTIONS } from './options.ts';
import type { OptionRow } from './options.ts';
import { networkSchema, staticPeerSchema } from './schema.ts';

const WIDTH = 100;

export const NETWORK: Readonly<Record<string, readonly [example: string, meaning: string]>> = {
  name: ['blue', 'name of the network, the same on all hosts; required'],
  vni: ['100', 'VXLAN network identifier, 1 to 16777215, the same on all hosts; required'],
  subnet: ['10.50.0.0/16', 'subnet of the network, the same on all hosts'],
  gateway: [
    '10.50.0.1',
    'the gateway address, the same on all hosts; default: the first address of the subnet',
  ],
  subnets: ['[10.50.0.0/16, fd50::/64]', 'instead of subnet: one IPv4 and one IPv6 subnet'],
  gateways: ['[10.50.0.1, fd50::1]', 'instead of gateway: one address for each subnet'],
  'host-gateway': ['true', 'who has the gateway address: true for the hosts, false for your own router'],
  'ip-range': ['10.50.1.0/24', 'addresses that Docker on this host allocates; different on each host'],
  tap: [
    'tap1',
    'interface that containers are attached to; default: tap0 for the first network, tap1 for the next',
  ],
  mtu: ['1400', 'MTU of the TAP; default: the largest that fits the underlay, with encryption 32 less'],
  encrypted: [
    'false',
    'encrypt traffic between hosts; default: as the cluster, so true in a new one; static peers need false',
  ],
};

export const STATIC_PEER: Readonly<Record<string, readonly [example: string, meaning: string]>> = {
  ip: ['192.0.2.20', 'underlay address of the VXLAN endpoint; required'],
  network: ['overlay', 'name of its network; required'],
  macs: ['["02:00:00:00:00:09"]', 'MACs behind this endpoint; others are learned from its frames'],
};

export function renderReference(): string {
  const parts = [
    comment([
      'Configuration of overlayd: overlayd run --config FILE. All keys with their defaults; all are optional.',
      'Each key is also a flag and an environment variable. Flags override the environment, which overrides this file.',
      'Generated from the schema. "reload" marks keys that SIGHUP (systemctl reload) applies without a restart.',
    ]),
    ...OPTIONS.map(optionText),
  ];
  return `${parts.join('\n\n')}\n`;
}

function optionText(option: OptionRow): string {
  const { key, flag, description, default: fallback, reloadable } = option;
  const facts = [
    `default: ${fallback ?? 'none'}`,
    reloadable === true ? 'reload' : 'restart',
    `--${flag}`,
    environmentName(flag),
  ];
  return [comment([`${key}: ${description}.`, facts.join(' · ')]), ...valueLines(option)].join('\n');
}

function valueLines({ key, example, default: fallback }: OptionRow): string[] {
  if (key === 'networks') return listLines(key, Object.keys(networkSchema.shape), NETWORK);
  if (key === 'static-peers') return listLines(key, Object.keys(staticPeerSchema.shape), STATIC_PEER);
  return [`#${key}: ${example ?? fallback ?? ''}`];
}

/** Formats a list item that is a mapping, with one key per line. */
function listLines(
  key: string,
  fields: readonly string[],
  texts: Readonly<Record<string, readonly [string, string]>>,
): string[] {
  const lines = fields.map((field, index) => {
    const [example = '', meaning = ''] = texts[field] ?? [];
    return `#  ${index === 0 ? '-' : ' '} ${`${field}: ${example}`.padEnd(30)} # ${meaning}`;
  });
  return [`#${key}:`, ...lines];
}

/** Lines that begin with "# " are text; "#" without a space precedes a key or an item under it. */
function comment(paragraphs: readonly string[]): string {
  return paragraphs.flatMap((paragraph) => wrap(paragraph)).join('\n');
}

function wrap(paragraph: string): string[] {
  const lines: string[] = [];
  let line = '#';
  for (const word of paragraph.split(' ')) {
    if (line.length + 1 + word.length > WIDTH) {
      lines.push(line);
      line = '#';
    }
    line += ` ${word}`;
  }
  return [...lines, line];
}
