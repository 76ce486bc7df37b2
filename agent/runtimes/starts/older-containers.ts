/**
 * Tells which containers were created before this host was upgraded to a release that refuses starts. A
 * migration writes the file, so a host that has never run an earlier release has no such containers.
 */
import { existsSync } from 'node:fs';
import { z } from 'zod';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const fileSchema = z.object({
  /** The wall clock at the upgrade. */
  upgradeMs: z.number(),
  /** The containers that were attached then without Docker. Their runtimes may tell no time of creation. */
  attached: z.array(z.string()).readonly(),
});

export const OLDER_CONTAINERS_FILE: StateFormat<z.infer<typeof fileSchema>> = {
  name: 'older-containers.json',
  subject: 'the list of containers from before the upgrade',
  schema: fileSchema,
  // Damage must not stop a container.
  empty: { upgradeMs: Infinity, attached: [] },
  writing: 'durable',
  ifDamaged: 'ignore',
};

export interface ContainerAge {
  /** The runtime's ID of the container. */
  readonly container: string;
  /** The wall clock at its creation, if the runtime tells it. */
  readonly createdMs?: number | undefined;
}

export function isOlderContainer(stateDir: string, { container, createdMs }: ContainerAge): boolean {
  const file = new StateFile(stateDir, OLDER_CONTAINERS_FILE);
  if (!existsSync(file.path)) return false;

  const { upgradeMs, attached } = file.peek();
  return attached.includes(container) || (createdMs !== undefined && createdMs <= upgradeMs);
}
