/**
 * Keeps a second copy of each network's protections. If `networks.json` is lost and no other host restores
 * that file, Docker and Podman create their networks again, with their original options. Those
 * networks then inherit from this copy, and are compared with its fixed protections.
 */
import { z } from 'zod';
import type { Labels } from '../../../../proto/networks/change-times.ts';
import {
  expectedProtections,
  labelsExpecting,
  fixedProtectionLabels,
} from '../../../../proto/networks/fixed-protections.ts';
import { inheritedLabels } from '../../../../proto/networks/last-protection.ts';
import type { NetworkRegistry } from '../../../../proto/networks/registry.ts';
import type { Log } from '../../../platform/base/log.ts';
import { StateFile, listUnder } from '../../../platform/store/state-file.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';

const entrySchema = z.object({ id: z.string(), name: z.string(), labels: z.record(z.string(), z.string()) });
type Entry = z.infer<typeof entrySchema>;

const FILE: StateFormat<readonly Entry[]> = {
  name: 'network-protections.json',
  subject: 'the copy of the policy modes of networks',
  ...listUnder('networks', z.array(entrySchema)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
};

export class ProtectionFile {
  readonly #file: StateFile<readonly Entry[]>;
  /**
   * The networks of an earlier run that are neither known nor removed. A replaced network keeps only its
   * fixed protections, until an operator confirms their loss.
   */
  #lost: readonly Entry[];
  #savedVersion = -1;

  constructor(stateDir: string, log: Log) {
    this.#file = new StateFile(stateDir, FILE, log);
    this.#lost = this.#file.read();
  }

  lostLabelsOf(name: string): Labels[] {
    return this.#lost.flatMap((entry) => (entry.name === name ? [entry.labels] : []));
  }

  /** The next `follow` stores the change. */
  forget(name: string): void {
    this.#lost = this.#lost.filter((entry) => entry.name !== name);
    this.#savedVersion = -1;
  }

  follow(registry: Pick<NetworkRegistry, 'made' | 'isGone' | 'version'>): void {
    if (registry.version === this.#savedVersion) return;
    const known = Array.from(registry.made, ([id, network]) => ({
      id,
      name: network.name,
      labels: { ...inheritedLabels(network.made.labels), ...fixedProtectionLabels(network) },
    }));
    const names = new Set(known.map(({ name }) => name));
    this.#lost = this.#lost
      .filter(({ id }) => !registry.made.has(id) && !registry.isGone(id))
      .map((entry) =>
        names.has(entry.name)
          ? { ...entry, labels: labelsExpecting(expectedProtections([entry.labels])) }
          : entry,
      );
    const entries = [...known, ...this.#lost].filter(({ labels }) => Object.keys(labels).length > 0);
    this.#file.write(entries);
    this.#savedVersion = registry.version;
  }
}
