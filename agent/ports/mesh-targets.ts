/**
 * Where this host's kernel and listeners lead clients of ports that all hosts open: to an address that stands for them all, with the port
 * kept. The packet core chooses the container behind it.
 *
 * They are kept over a restart: connections go on, though the other hosts' records are not here yet.
 */
import { join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../base/log.ts';
import type { PublishedPort } from '../docker/driver/driver-store.ts';
import { readState, replaceFile } from '../store/state-file.ts';
import { MESH_PORTS_MAX } from './mesh-ports.ts';
import type { MeshPort } from './mesh-ports.ts';

/** Addresses of no network, which only this host uses. */
export const MESH_IPS = { 4: '240.0.0.1', 6: 'fd8e:6f76:6c64::f001' } as const;

/** A container, or what stands for several, and the ports that lead to it. */
export interface PublishedPlace {
  readonly id: string;
  readonly ips: readonly string[];
  readonly published: readonly PublishedPort[];
}

const portSchema = z.object({
  protocol: z.enum(['tcp', 'udp']),
  hostPort: z.int().min(1).max(65_535),
  families: z.array(z.union([z.literal(4), z.literal(6)])).max(2),
});
export type MeshPlace = z.infer<typeof portSchema>;
const fileSchema = z.object({ version: z.literal(1), ports: z.array(portSchema).max(MESH_PORTS_MAX) });

/** Its containers have an address of each family that their network has. */
export function meshPlace({ protocol, hostPort, network: { families } }: MeshPort): MeshPlace {
  return { protocol, hostPort, families: [...families] };
}

/** One for all ports of the same families. */
export function placesOf(ports: Iterable<MeshPlace>): PublishedPlace[] {
  const places = new Map<string, PublishedPlace & { readonly published: PublishedPort[] }>();
  for (const { protocol, hostPort, families } of ports) {
    const id = `mesh ${families.join(' ')}`;
    const place = places.get(id) ?? { id, ips: families.map((family) => MESH_IPS[family]), published: [] };
    place.published.push({ protocol, hostPort, port: 0 });
    places.set(id, place);
  }
  return [...places.values()];
}

export class MeshFile {
  readonly #path: string;
  readonly #log: Pick<Log, 'warn'>;
  #written = '';

  constructor(stateDir: string, log: Pick<Log, 'warn'>) {
    this.#path = join(stateDir, 'mesh-ports.json');
    this.#log = log;
  }

  read(): readonly MeshPlace[] {
    const file = readState(this.#path, fileSchema, ({ message }) =>
      this.#log.warn({ error: message }, 'the list of ports that all hosts open could not be read'),
    );
    return file?.ports ?? [];
  }

  /** Writes if something changed. */
  write(ports: readonly MeshPlace[]): void {
    const text = JSON.stringify({ version: 1, ports });
    if (text === this.#written) return;
    try {
      replaceFile(this.#path, text);
      this.#written = text;
    } catch (error) {
      this.#log.warn(
        { error: (error as Error).message },
        'the list of ports that all hosts open could not be written',
      );
    }
  }
}
