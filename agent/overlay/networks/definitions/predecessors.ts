/** Finds the protections and options that a network inherits from the removed networks of its name. */
import { expectedProtections, withListedOptions } from '../../../../proto/networks/fixed-protections.ts';
import {
  distinctLabels,
  lastOptionLabels,
  lastProtections,
} from '../../../../proto/networks/last-protection.ts';
import { RESTORED_OPTIONS } from '../../../../proto/networks/options.ts';
import type { InheritedOption } from '../../../../proto/networks/options.ts';
import type { FixedProtection } from '../../../../proto/networks/protections.ts';
import { missedOptionLabels } from '../../../../proto/networks/successors.ts';
import type { Labels } from '../options.ts';
import type { DefinitionsContext } from './context.ts';

/** An option that the network of this name lacks, with the labels that stored it in a removed network. */
export interface LostOption {
  readonly name: string;
  readonly key: InheritedOption;
  readonly labels: Labels;
}

export class Predecessors {
  readonly #context: DefinitionsContext;

  constructor(context: DefinitionsContext) {
    this.#context = context;
  }

  /** The fixed protections that removed networks expect of the existing ones, by name. */
  expectedProtections(): Map<string, FixedProtection[]> {
    return new Map(
      this.#context.definitions.resolution.networks.flatMap(({ value: { name } }) => {
        // An update can encrypt a network while a host that is cut off removes it and its successors.
        const expected = expectedProtections(this.labelsOf(name).all);
        return expected.length === 0 ? [] : [[name, expected]];
      }),
    );
  }

  /** The options of removed networks that could not be restored on the existing ones. */
  lostOptions(): LostOption[] {
    const { definitions } = this.#context;
    return definitions.resolution.networks.flatMap(({ made, definers }) => {
      if (made === undefined || definers.length > 0) return [];

      return RESTORED_OPTIONS.flatMap((key) => {
        const labels = missedOptionLabels(made, definitions.removalsOf(made.name), key);
        return labels === undefined ? [] : { name: made.name, key, labels };
      });
    });
  }

  /** The labels of the removed networks of this name. Those that this host has lost count as removed last. */
  labelsOf(name: string): Record<'last' | 'all', Labels[]> {
    const { definitions, protections } = this.#context;
    const removals = definitions.removalsOf(name);
    const last = lastProtections(removals, name).map(({ labels }) => labels);
    const restored = RESTORED_OPTIONS.map((key) => lastOptionLabels(removals, name, key));
    const lost = protections?.lostLabelsOf(name) ?? [];

    return {
      last: [...last, ...restored, ...lost].map(withListedOptions),
      all: [...distinctLabels(removals), ...lost],
    };
  }
}
