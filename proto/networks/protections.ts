/**
 * The table of a network's protections: the settings that restrict its containers or hide their traffic.
 * Conflicts, merges, inheritance and the doctor all compare networks by this table. The protections that
 * are options come from options.ts.
 */
import type { Labels } from './change-times.ts';
import { INHERITED_OPTIONS, STORED_OPTIONS, optionLevel } from './options.ts';
import type { InheritedOption, TimedOption } from './options.ts';

interface Settings {
  readonly encrypted?: boolean | undefined;
  readonly internal?: boolean | undefined;
  readonly labels?: Labels | undefined;
}

/** A network in any form. A record has `internal` and its labels in `made`. */
type Network = Settings & { readonly made?: Settings | undefined };

/** A fixed protection cannot be turned off. A successor of the network inherits only encryption. */
interface FixedRow {
  readonly isOn: (network: Settings) => boolean;
  /** The end of "The network is …". */
  readonly text: string;
  /** Reports a successor that lacks the protection (fixed-protections.ts). */
  readonly loss: string;
  /** The network with the highest sum gets a contested name. All versions must agree on these weights. */
  readonly nameWeight: number;
}

/** Removals store these keys, in this order. */
export const PROTECTIONS = {
  encrypted: {
    isOn: ({ encrypted }) => encrypted === true,
    text: 'encrypted',
    loss: 'is not encrypted, but a removed network of that name was',
    nameWeight: 2,
  },
  internal: {
    isOn: ({ internal }) => internal === true,
    text: 'internal',
    loss: 'is not internal, but a removed network of that name was',
    nameWeight: 1,
  },
} satisfies Record<string, FixedRow>;

export type FixedProtection = keyof typeof PROTECTIONS;
export const FIXED_PROTECTIONS = Object.keys(PROTECTIONS) as FixedProtection[];

/** 0 without the protection. A higher level is stricter. */
export function levelOf(network: Network, protection: FixedProtection | InheritedOption): number {
  const { internal, labels = {} } = network.made ?? network;
  if (!isFixed(protection)) return optionLevel(labels, protection);

  return Number(PROTECTIONS[protection].isOn({ encrypted: network.encrypted, internal, labels }));
}

function isFixed(protection: string): protection is FixedProtection {
  return protection in PROTECTIONS;
}

/** The level of an option. It is 0 for an option that protects nothing. */
export function strictness(labels: Labels, option: TimedOption): number {
  return STORED_OPTIONS[option].protection === undefined ? 0 : optionLevel(labels, option);
}

/** Whether a change loses the option's protection. Any change of a list does. */
export function losesOption(from: Labels, to: Labels, option: TimedOption): boolean {
  const { isList, label } = STORED_OPTIONS[option];
  const isOtherList = isList === true && from[label] !== to[label];
  const remaining = isOtherList ? 0 : strictness(to, option);

  return strictness(from, option) > remaining;
}

/** The text of the first protection that a container would lose by moving between two networks. */
export function lostProtectionText(from: Network, to: Network): string | undefined {
  const fixed = FIXED_PROTECTIONS.find((key) => levelOf(from, key) > levelOf(to, key));
  if (fixed !== undefined) return PROTECTIONS[fixed].text;

  const { labels: before = {} } = from.made ?? from;
  const { labels: after = {} } = to.made ?? to;
  for (const option of INHERITED_OPTIONS) {
    const { name, label, isList, protection } = STORED_OPTIONS[option];
    const lostLevels = protection!.texts.slice(strictness(after, option), strictness(before, option));
    const text = lostLevels.find(Boolean);

    if (text !== undefined) return text;
    if (isList && losesOption(before, after, option)) return `protected by ${name}=${before[label]}`;
  }

  return undefined;
}

export function nameRankOf(network: Network): number {
  return FIXED_PROTECTIONS.reduce((sum, key) => sum + levelOf(network, key) * PROTECTIONS[key].nameWeight, 0);
}
