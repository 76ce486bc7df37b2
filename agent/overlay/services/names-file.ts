/**
 * Stores the named endpoints of other hosts and the virtual IPs of services over a restart of the daemon. The
 * file is ignored after a reboot: no connection has survived, and the other hosts may have rebooted too.
 */
import { z } from 'zod';
import { bootId } from '../../platform/base/boot-id.ts';
import type { Log } from '../../platform/base/log.ts';
import { portsSchema, roleSchema, textsSchema } from '../networks/description-schemas.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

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

const fileSchema = z.object({ boot: z.string(), networks: z.array(networkSchema) });
type Content = z.infer<typeof fileSchema> | undefined;

const NAMES_FILE: StateFormat<Content> = {
  name: 'names.json',
  subject: 'the names of containers on other hosts',
  schema: fileSchema,
  empty: undefined,
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'they are missing until those hosts announce them again',
};

export class NamesFile {
  /** The networks as they were stored before the daemon restarted. */
  readonly restored: readonly StoredNetwork[];
  readonly #file: StateFile<Content>;
  readonly #boot: string;

  constructor(stateDir: string, log: Pick<Log, 'warn'>, boot = bootId()) {
    this.#file = new StateFile(stateDir, NAMES_FILE, log);
    this.#boot = boot;
    const stored = this.#file.read();
    this.restored = stored?.boot === boot ? stored.networks : [];
  }

  write(networks: StoredNetwork[]): void {
    this.#file.write({ boot: this.#boot, networks });
  }
}
