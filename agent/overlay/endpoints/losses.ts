/**
 * Remembers the running containers that have lost an interface for good, and why. A loss outlives its
 * endpoint and the daemon. It ends when the container ends, is attached to that network again, or is detached
 * from it by its runtime.
 */
import { z } from 'zod';
import { bootId } from '../../platform/base/boot-id.ts';
import type { Log } from '../../platform/base/log.ts';
import { namespaceExists } from '../../platform/io/netns.ts';
import type { StateFile, StateFormat } from '../../platform/store/state-file.ts';

export const NETWORK_REMOVED = 'the network was removed';
export const NETWORK_DENIED = 'this host is a worker that may not use the network';

const lossSchema = z.object({
  /** The first five fields are those of the endpoint. A later endpoint may have the same ID. */
  id: z.string(),
  sinceMs: z.number(),
  runtime: z.string(),
  netns: z.string(),
  netnsIdentity: z.string().optional(),
  container: z.string(),
  /** The name of the network. */
  network: z.string(),
  /** Follows "because" in messages. */
  cause: z.string(),
  /** The endpoint must be removed, also if a crash has interrupted that. */
  removesEndpoint: z.boolean().optional(),
});
export type Loss = z.infer<typeof lossSchema>;

export const LOSSES_FILE: StateFormat<readonly Loss[]> = {
  name: 'lost-interfaces.json',
  subject: 'the list of containers that have lost an interface',
  schema: z
    .object({ boot: z.string(), losses: z.array(lossSchema) })
    .transform(({ boot, losses }) => (boot === bootId() ? losses : [])),
  encode: (losses) => ({ boot: bootId(), losses }),
  empty: [],
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: '"overlayd doctor" may not name them',
};

export class Losses {
  readonly #log: Log;
  readonly #file: StateFile<readonly Loss[]> | undefined;
  readonly #losses: Map<string, Loss>;

  constructor(log: Log, file?: StateFile<readonly Loss[]>) {
    this.#log = log;
    this.#file = file;
    this.#losses = new Map(file?.read().map((loss) => [loss.id, loss]));
  }

  get(id: string): Loss | undefined {
    return this.#losses.get(id);
  }

  list(): Loss[] {
    return [...this.#losses.values()];
  }

  /** Does nothing if the container has ended. */
  add(loss: Loss): void {
    const { id, netns, container, network, cause } = loss;
    if (!namespaceExists(netns)) return;
    this.#losses.set(id, loss);
    this.#file?.write(this.list());
    this.#log.warn({ container, network }, `a container loses its interface, because ${cause}`);
  }

  delete(id: string): void {
    if (this.#losses.delete(id)) this.#file?.write(this.list());
  }
}

export function describeLoss({ runtime, container, network, cause }: Loss): { what: string; fix: string } {
  const what = `container ${container} has lost its interface on network ${network}, because ${cause}`;
  if (runtime !== 'docker')
    return { what, fix: 'Restart the container, delete the pod, or attach the namespace again.' };
  const connect =
    cause === NETWORK_REMOVED
      ? ' If it still needs the network, create that again and connect the container.'
      : '';
  return { what, fix: `Run "docker restart ${container}".${connect}` };
}
