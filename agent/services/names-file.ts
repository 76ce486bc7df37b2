/**
 * Stores the named endpoints of other hosts and the virtual IPs of services over a restart of the daemon. The file is
 * ignored after a reboot: no connection has survived, and the other hosts may have rebooted too.
 */
import { join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../base/log.ts';
import { portsSchema, roleSchema, textsSchema } from '../networks/description-schemas.ts';
import { MirrorFile } from '../store/mirror-file.ts';
import { readIfAny } from '../store/state-file.ts';

const BOOT_ID = '/proc/sys/kernel/random/boot_id';

const endpointSchema = z.object({
  owner: z.string(),
  held: z.boolean(),
  name: z.string(),
  ips: z
    .array(
      z.object({
        ip: z.union([z.ipv4(), z.ipv6()]),
        sinceMs: z.number(),
        isAssigned: z.boolean(),
        isFirstRelease: z.boolean().exactOptional(),
      }),
    )
    .readonly(),
  aliases: textsSchema.exactOptional(),
  ports: portsSchema.exactOptional(),
  role: roleSchema.extend({ sinceMs: z.number() }).exactOptional(),
});

const networkSchema = z.object({
  vni: z.int(),
  endpoints: z.array(endpointSchema),
  /** The names that have a virtual IP, with the address families of that IP. */
  services: z.array(z.object({ name: z.string(), families: z.array(z.literal([4, 6])) })),
});
export type StoredNetwork = z.infer<typeof networkSchema>;

const fileSchema = z.object({ version: z.literal(1), boot: z.string(), networks: z.array(networkSchema) });

export class NamesFile {
  /** The networks as the last run knew them. */
  readonly restored: readonly StoredNetwork[];
  readonly #file: MirrorFile<z.infer<typeof fileSchema>>;
  readonly #boot: string;

  constructor(stateDir: string, log: Pick<Log, 'warn'>, boot = readIfAny(BOOT_ID)?.trim() ?? '') {
    this.#file = new MirrorFile(join(stateDir, 'names.json'), fileSchema, log);
    this.#boot = boot;
    const stored = this.#file.read();
    this.restored = stored?.boot === boot ? stored.networks : [];
  }

  write(networks: StoredNetwork[]): void {
    this.#file.write({ version: 1, boot: this.#boot, networks });
  }
}
