/** Moves the machines of `overlayd services join` from `guests.json` (up to 0.2.0) into the journal. */
import { z } from 'zod';
import { wallMs } from '../../base/clock.ts';
import type { JournalLine, MigratedFiles } from './migrated-files.ts';

const FILE = 'guests.json';

const text = z.string();
const guestSchema = z.object({ network: text, mac: text, ip: text, name: text, services: z.array(text) });
const fileSchema = z.object({ guests: z.array(guestSchema) });

export function moveMachines(files: MigratedFiles): void {
  const file = files.read(FILE, fileSchema);
  if (file === undefined)
    return files.setAside(FILE, 'add its backends again with "overlayd services join NAME ADDRESS"');

  const endpoints = files.rows('endpoint');
  files.appendRows(file.guests.map(lineOf).filter(([, id]) => !endpoints.has(id)));
  files.remove(FILE);
}

function lineOf({ network, mac, ip, name, services }: z.infer<typeof guestSchema>): JournalLine {
  const id = `manual ${network} ${mac}`;
  const role = { health: 'running', isLabelled: true, isRoundRobin: false };
  const workload = { name, aliases: services, role };
  const link = { network, overlay: network, mac, ips: [ip], claimed: [] };
  return ['endpoint', id, { id, runtime: 'manual', ...link, workload, sinceMs: wallMs() }];
}
