/**
 * Moves the names, aliases and health of Docker's containers from the key `macs` in `containers.json` of
 * 0.2.0 into the journal. The daemon drops those of containers that have ended.
 */
import { z } from 'zod';
import { wallMs } from '../../base/clock.ts';
import type { JournalLine, MigratedFiles } from './migrated-files.ts';

const FILE = 'containers.json';

const text = z.string();
const roleSchema = z.object({
  health: z.enum(['running', 'healthy', 'starting', 'unhealthy', 'draining', 'paused']),
  isRoundRobin: z.boolean(),
  isLabelled: z.boolean(),
});
const macSchema = z.object({
  container: text,
  dockerNetwork: text,
  /** The name of the overlayd network. */
  network: text,
  mac: text,
  info: z.object({
    ips: z.array(text),
    name: text.optional(),
    aliases: z.array(text).optional(),
    role: roleSchema.optional(),
  }),
});
const containerSchema = z.looseObject({
  id: text,
  attached: z.record(text, z.looseObject({ endpoint: text })),
});
const fileSchema = z.object({ containers: z.array(containerSchema), macs: z.array(macSchema) });

export function moveContainerWorkloads(files: MigratedFiles): void {
  // A damaged file stays for the daemon, which reports it and asks Docker.
  const file = files.read(FILE, fileSchema);
  if (file === undefined) return;

  const attachedOf = new Map(file.containers.map(({ id, attached }) => [id, attached]));
  const endpoints = files.rows('endpoint');
  const driverNetworks = files.rows('network');

  const lines = file.macs.flatMap(({ container, dockerNetwork, network, mac, info }): JournalLine[] => {
    const id = attachedOf.get(container)?.[dockerNetwork]?.endpoint;
    if (id === undefined) return [];

    const { ips, ...described } = info;
    const workload = described.name === undefined ? undefined : described;
    const row = endpoints.get(id);
    if (typeof row === 'object') return [['endpoint', id, { workload, ...row }]];
    // The driver stores each of its endpoints, so one without a row has been deleted.
    if (driverNetworks.has(dockerNetwork)) return [];

    const macvlan = { id, network: '', overlay: network, mac, ips, claimed: [] };
    return [['endpoint', id, { workload, ...macvlan, sinceMs: wallMs() }]];
  });

  files.appendRows(lines);
  files.write(FILE, { containers: file.containers });
}
