/**
 * Keeps a copy of Docker's responses about the containers of this host. With it, a restarted daemon follows
 * their health and answers their DNS queries before Docker responds, or while Docker is down.
 *
 * A stored container counts as running while its network namespace exists. Docker's first answer corrects the
 * rest.
 */
import { existsSync } from 'node:fs';
import { z } from 'zod';
import type { Log } from '../../../platform/base/log.ts';
import { textsSchema } from '../../../overlay/networks/description-schemas.ts';
import { StateFile } from '../../../platform/store/state-file.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';

export const CONTAINERS_FILE = 'containers.json';

const detailsSchema = z.object({
  pid: z.number(),
  /** Path of the network namespace. */
  namespace: z.string(),
  stopSignal: z.string(),
  /** The servers of `--dns`. */
  dnsServers: textsSchema.exactOptional(),
  /** `--dns` also names a server that only the container reaches. */
  hasLoopbackDns: z.boolean().exactOptional(),
  /** The overlayd labels, and the label of the Compose service, that apply to the container. */
  labels: z.record(z.string(), z.string()).readonly(),
  /** Those of these labels that the image set. */
  imageLabels: z.record(z.string(), z.string()).readonly(),
  /** The image was gone before overlayd saw it, so `imageLabels` has all labels that it may have set. */
  isImageGone: z.boolean().exactOptional(),
  networks: z.array(
    z.object({
      id: z.string(),
      name: z.string(),
      aliases: textsSchema,
      /** Those of the aliases that get a virtual IP by the label `overlayd.endpoint`. */
      vipAliases: textsSchema.exactOptional(),
      links: textsSchema.exactOptional(),
      /** The keys of `driver-opt` that are not Docker's own. */
      options: textsSchema.exactOptional(),
      /** The value of `gw-priority`. */
      priority: z.number().exactOptional(),
      /** The number of address families for which the network gives the container a gateway. */
      gateways: z.number().exactOptional(),
    }),
  ),
});
export type Details = z.infer<typeof detailsSchema>;

const attachedSchema = z.object({
  /** Docker's name of the network. */
  name: z.string(),
  /** The overlayd network; absent for a network of another driver. */
  overlay: z.string().exactOptional(),
  endpoint: z.string(),
  isInternal: z.boolean().exactOptional(),
  isSwarm: z.boolean().exactOptional(),
});
export type Attached = z.infer<typeof attachedSchema>;

const containerSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** By Docker's ID of the network. */
  attached: z.record(z.string(), attachedSchema),
  details: detailsSchema,
  health: z.string(),
  isEnding: z.boolean(),
  isPaused: z.boolean().default(false),
});
export type StoredContainer = z.infer<typeof containerSchema>;

const fileSchema = z.object({ containers: z.array(containerSchema) });
type StoredContainers = z.infer<typeof fileSchema>;

const FORMAT: StateFormat<StoredContainers> = {
  name: CONTAINERS_FILE,
  subject: 'the list of containers',
  schema: fileSchema,
  empty: { containers: [] },
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'their names are missing until Docker responds',
};

export class ContainerFile {
  /** The containers of the last run that are still running. */
  readonly containers: readonly StoredContainer[];
  readonly #file: StateFile<StoredContainers>;

  constructor(stateDir: string, log: Pick<Log, 'warn'>) {
    this.#file = new StateFile(stateDir, FORMAT, log);
    const { containers } = this.#file.read();
    this.containers = containers.filter(({ details }) => existsSync(details.namespace));
  }

  write(containers: StoredContainer[]): void {
    this.#file.write({ containers });
  }
}
