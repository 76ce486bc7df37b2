/**
 * Up to 0.8.0, every container could start. Records which containers are from that time, so that no later
 * start of them is refused.
 */
import { z } from 'zod';
import { wallMs } from '../../base/clock.ts';
import type { MigratedFiles } from './migrated-files.ts';

const FILE = 'older-containers.json';
const attachmentSchema = z.object({ container: z.string() });

export function recordOlderContainers(files: MigratedFiles): void {
  if (!files.has('epoch')) return;

  // The file exists if the previous release has run again after an upgrade.
  const earlier = files.read(FILE, z.object({ attached: z.array(z.string()) }))?.attached ?? [];
  const rows = [...files.rows('attachment').values()];
  const attached = rows.flatMap((row) => attachmentSchema.safeParse(row).data?.container ?? []);
  files.write(FILE, { upgradeMs: wallMs(), attached: [...new Set([...earlier, ...attached])] });
}
