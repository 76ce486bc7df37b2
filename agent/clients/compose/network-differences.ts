/** Compares a network of the file with the cluster's network of that name. */
import { FIXED_PROTECTIONS, lostProtectionText } from '../../../proto/networks/protections.ts';
import { quoted } from '../../platform/base/shell.ts';
import { subnetOf } from '../../overlay/networks/host-gateway.ts';
import type { NetworkSpec } from '../../overlay/networks/interface.ts';
import { differences } from '../../overlay/networks/network-spec.ts';
import { NETWORK_OPTIONS, namedKeys, optionOf, optionText } from '../../overlay/networks/options.ts';
import type { OptionKey } from '../../overlay/networks/options.ts';
import type { ClusterNetwork } from './cluster.ts';
import type { NetworkSettings } from './network-settings.ts';

export interface Difference {
  /** A clause about the cluster's network, such as "it is not internal". */
  readonly text: string;
  /** The file restricts the containers more than the cluster's network does. */
  readonly isRestriction: boolean;
  /** The option that differs, if it is one. */
  readonly option?: OptionKey | undefined;
  /** The flag of `networks update` that removes the difference, if there is one. */
  readonly flag?: string | undefined;
}

export function differencesOf({ spec, families }: NetworkSettings, found: ClusterNetwork): Difference[] {
  const { name, labels = {}, ...fields } = spec;
  const parts: NetworkSpec[] = [
    ...Object.entries(fields).map(([key, value]) => ({ name, [key]: value })),
    ...Object.entries(labels).map(([key, value]) => ({ name, labels: { [key]: value } })),
  ];

  const ofFamilies = ([4, 6] as const).flatMap((family) => {
    const has = subnetOf(found, family) !== undefined;
    if (families[family] !== !has || subnetOf(spec, family) !== undefined) return [];
    return { text: `it has ${has ? 'an' : 'no'} IPv${family} subnet`, isRestriction: has };
  });
  return [...parts.flatMap((part) => differenceOf(part, found) ?? []), ...ofFamilies];
}

/** `part` has a single setting. */
function differenceOf(part: NetworkSpec, found: ClusterNetwork): Difference | undefined {
  const [text] = differences(part, found);
  if (text === undefined) return undefined;

  const fixed = FIXED_PROTECTIONS.find((key) => part[key] === true);
  if (fixed !== undefined)
    return {
      text: `it is not ${fixed}`,
      isRestriction: true,
      flag: part.encrypted ? '--encrypted' : undefined,
    };

  const [option] = namedKeys(part);
  if (option === undefined) return { text: `its ${text}`, isRestriction: false };

  const isUpdatable = NETWORK_OPTIONS[option].letter !== undefined && found.createdBy !== '';
  return {
    text: `its ${text}`,
    isRestriction: lostProtectionText(part, found) !== undefined || isMoreOpen(found, part, option),
    option,
    flag: isUpdatable ? `--opt ${quoted(optionText(option, optionOf(part, option)))}` : undefined,
  };
}

/** Whether the network opens more with this option than the file allows. The values open more and more. */
function isMoreOpen(found: ClusterNetwork, part: NetworkSpec, option: OptionKey): boolean {
  // Without NAT, only destinations with a route to the subnet can answer the containers.
  if (option === 'masquerade') return !optionOf(part, option);

  const opening = NETWORK_OPTIONS[option].values.filter(({ opens }) => opens);
  const rankOf = (network: NetworkSpec): number =>
    opening.findIndex(({ value }) => value === optionOf(network, option));
  return rankOf(found) > rankOf(part);
}

/** The sentence that tells how to remove the differences. */
export function correction(found: ClusterNetwork, list: readonly Difference[], isWorker: boolean): string {
  const { name, createdBy } = found;
  const place = isWorker ? ' on an administrator' : '';
  const flags = list.flatMap(({ flag }) => flag ?? []);

  if (flags.length === list.length)
    return `Run "overlayd networks update ${name} ${flags.join(' ')}"${place}.`;
  if (createdBy === '')
    return "The network comes from the hosts' configuration, so change it there, or use another network.";
  return `To change that, stop its containers, remove it with "overlayd networks rm ${name}"${place}, and run this command again.`;
}
