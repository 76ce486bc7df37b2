/**
 * Keeps a second copy of each network's protective options. If `networks.json` is lost and no other host
 * restores it, Docker and Podman create their networks again, with the options of their first day. Those
 * networks then inherit from this copy.
 */
import { z } from 'zod';
import type { Labels } from '../../../proto/networks/change-times.ts';
import { protectiveLabels } from '../../../proto/networks/last-protection.ts';
import type { NetworkRegistry } from '../../../proto/networks/registry.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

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
  /** The networks of the earlier run that are neither known, removed nor replaced. */
  #lost: readonly Entry[];
  #savedVersion = -1;

  constructor(stateDir: string, log: Log) {
    this.#file = new StateFile(stateDir, FILE, log);
    this.#lost = this.#file.read();
  }

  /** The protective labels of the lost networks with this name. */
  lost(name: string): Labels[] {
    return this.#lost.flatMap((entry) => (entry.name === name ? [entry.labels] : []));
  }

  follow(registry: Pick<NetworkRegistry, 'made' | 'isGone' | 'version'>): void {
    if (registry.version === this.#savedVersion) return;
    const known = Array.from(registry.made, ([id, { name, made }]) => ({
      id,
      name,
      labels: protectiveLabels(made.labels),
    }));
    const names = new Set(known.map(({ name }) => name));
    this.#lost = this.#lost.filter(({ id, name }) => !names.has(name) && !registry.isGone(id));
    const entries = [...known, ...this.#lost].filter(({ labels }) => Object.keys(labels).length > 0);
    if (this.#file.write(entries)) this.#savedVersion = registry.version;
  }
}
