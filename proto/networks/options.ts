/**
 * The table of network options, with what all hosts must agree on: how an option is stored, merged and
 * inherited. agent/overlay/networks/option-table.ts adds what users see.
 *
 * An option is stored as the label `overlayd.NAME`, and only if it differs from its default, except for the
 * policy mode `off` and `host-gateway=true`. A host keeps a label that it does not know, and behaves as with
 * the default.
 */
import type { NetworkOrigin } from '../state/values/network.ts';

/** From the weakest to the strictest. */
export const POLICY_MODES = ['off', 'audit', 'labels', 'deny'] as const;

/** The value of `egress-via` that turns the option off. */
export const NO_EGRESS_HOSTS = 'none';

interface OptionRow {
  /** The name after `--opt`. */
  readonly name: string;
  /** Another name, which counts as a label and as an option of Docker. */
  readonly alias?: string;
  /**
   * Marks the time of the option's last change (change-times.ts, which itself uses `n` and `s`). An option
   * without a letter cannot change on a running network.
   */
  readonly letter?: string;
  /**
   * Ranks the text of the label for `needs` and `protection`: 0 is off, and a higher level is stricter. By
   * default, `true` has the level 1.
   */
  readonly levelOf?: (text: string) => number;
  /** The value is a list, so any change of it counts as a loss of the protection. */
  readonly isList?: true;
  /**
   * The option works only with the hosts as the network's gateway. With `nat`, a network without masquerading
   * cannot inherit it either, and the option's own checks must refuse a request for both.
   */
  readonly needs?: 'gateway' | 'nat';
  /** The next network of the name inherits the option. That needs a letter. */
  readonly protection?: {
    /** For each level from 1, the end of "The network is …". A level that blocks nothing has no text. */
    readonly texts: readonly string[];
    /**
     * The other hosts restore the option if a removal or a successor lacks it, as when the creator did not
     * know the predecessor. A stored record may also be older than the option.
     */
    readonly isRestored: boolean;
  };
}

/** Listings and help texts have this order. */
const ROWS = {
  // The alias is the name in docker-drouter, whose networks work unchanged.
  routed: { name: 'routed', alias: 'drouter', letter: 'r', needs: 'gateway' },
  mesh: { name: 'mesh', letter: 'm', needs: 'gateway' },
  policy: {
    name: 'policy',
    letter: 'p',
    // An unknown mode is the strictest.
    levelOf: (text) => POLICY_MODES.indexOf(POLICY_MODES.find((mode) => mode === text) ?? 'deny'),
    protection: { texts: ['', 'protected by policy', 'protected by policy=deny'], isRestored: false },
  },
  guard: {
    name: 'guard',
    letter: 'g',
    levelOf: (text) => Number(text === 'strict'),
    protection: { texts: ['protected by guard=strict'], isRestored: false },
  },
  discovery: { name: 'discovery', letter: 'd' },
  egressVia: {
    name: 'egress-via',
    letter: 'e',
    levelOf: (text) => Number(text !== NO_EGRESS_HOSTS),
    isList: true,
    needs: 'nat',
    protection: { texts: ['protected by egress-via'], isRestored: true },
  },
  hostSource: { name: 'host-source', letter: 'h' },
  hostGateway: {
    name: 'host-gateway',
    letter: 'o',
    levelOf: (text) => Number(text === 'false'),
    protection: { texts: ['protected by host-gateway=false'], isRestored: true },
  },
  masquerade: { name: 'masquerade' },
} as const satisfies Record<string, OptionRow>;

export type OptionKey = keyof typeof ROWS;
type KeysWith<Field extends keyof OptionRow> = {
  [K in OptionKey]: Field extends keyof (typeof ROWS)[K] ? K : never;
}[OptionKey];
export type TimedOption = KeysWith<'letter'>;
export type InheritedOption = KeysWith<'protection'>;

export interface StoredOption extends OptionRow {
  readonly label: string;
  /** The label and the alias. */
  readonly labels: readonly string[];
}

export const OPTION_KEYS = Object.keys(ROWS) as readonly OptionKey[];

export const STORED_OPTIONS = Object.fromEntries(
  OPTION_KEYS.map((key): [OptionKey, StoredOption] => {
    const row: OptionRow = ROWS[key];
    const label = `overlayd.${row.name}`;
    const labels = row.alias === undefined ? [label] : [label, row.alias];

    return [key, { ...row, label, labels }];
  }),
) as Readonly<Record<OptionKey, StoredOption>>;

/** The options that can change on a running network. */
export const TIMED_OPTIONS = OPTION_KEYS.filter((key): key is TimedOption => 'letter' in ROWS[key]);
export const INHERITED_OPTIONS = OPTION_KEYS.filter(
  (key): key is InheritedOption => 'protection' in ROWS[key],
);
export const RESTORED_OPTIONS = INHERITED_OPTIONS.filter((key) => ROWS[key].protection.isRestored);
export const GATEWAY_OPTIONS = OPTION_KEYS.filter((key) => 'needs' in ROWS[key]);

/** The level of a value of the option. A missing label has the level 0. */
export function valueLevel(key: OptionKey, text: string | undefined): number {
  if (text === undefined) return 0;

  const { levelOf } = STORED_OPTIONS[key];
  return levelOf === undefined ? Number(text === 'true') : levelOf(text);
}

export function optionLevel(labels: NetworkOrigin['labels'], key: OptionKey): number {
  let level = 0;
  for (const label of STORED_OPTIONS[key].labels) level = Math.max(level, valueLevel(key, labels[label]));
  return level;
}
