/** Moves the attachments of network namespaces from `namespaces.json` of 0.2.0 into the journal. */
import { z } from 'zod';
import type { JournalLine, MigratedFiles } from './migrated-files.ts';

const FILE = 'namespaces.json';

const text = z.string();
const attachmentSchema = z.looseObject({
  id: text,
  runtime: text,
  network: text,
  container: text,
  interface: text,
  netns: text,
  name: text,
  aliases: z.array(text),
  health: text,
  mac: text,
  mtu: z.int(),
  addresses: z.array(z.looseObject({ cidr: text })),
  routes: z.array(text),
  dns: z.looseObject({ servers: z.array(text) }),
  ports: z.array(z.looseObject({ protocol: text, hostPort: z.int(), port: z.int() })),
});
const fileSchema = z.object({ boot: text, attachments: z.array(attachmentSchema) });

export function moveAttachments(files: MigratedFiles): void {
  const file = files.read(FILE, fileSchema);
  if (file === undefined) return files.setAside(FILE, 'restart the containers of Podman and CNI');

  // The file is complete, so the journal's attachments are from before it was written.
  const outdated = [...files.rows('attachment').keys()];
  files.appendRows([
    ...outdated.map((id): JournalLine => ['attachment', id, null]),
    ...file.attachments.map((attachment): JournalLine => ['attachment', attachment.id, attachment]),
    ['boot', '', file.boot],
  ]);
  files.remove(FILE);
}
