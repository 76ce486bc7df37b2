/**
 * Stores the named endpoints of other hosts and the virtual IPs of services over a restart of the daemon.
 * They are ignored after a reboot: no connection has survived, and the other hosts may have rebooted too.
 *
 * The file also has the choices of chosen-view.ts. The claims of projects and the choices among rivals
 * outlive a reboot, because the containers may start in any order.
 */
import { z } from 'zod';
import { bootId } from '../../platform/base/boot-id.ts';
import type { Log } from '../../platform/base/log.ts';
import { portsSchema, roleSchema, textsSchema } from '../networks/description-schemas.ts';
import type { StoredChoices } from './chosen-view.ts';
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
  startedMs: z.number().exactOptional(),
  project: z.string().exactOptional(),
});

const networkSchema = z.object({
  vni: z.int(),
  endpoints: z.array(endpointSchema),
  /** The names that hold virtual IPs. */
  held: z
    .array(z.object({ name: z.string(), addresses: textsSchema }))
    .readonly()
    .default([]),
  /** Until 0.10.0: the names that had a virtual IP of 0.8.0, with the address families of that IP. */
  services: z
    .array(z.object({ name: z.string(), families: z.array(z.literal([4, 6])).readonly() }))
    .readonly(),
});
export type StoredNetwork = z.infer<typeof networkSchema>;
export type VipHolders = Pick<StoredNetwork, 'held' | 'services'>;
export const NO_HOLDERS: VipHolders = { held: [], services: [] };

const copySchema = z.object({ host: z.string(), id: z.string().optional() });
const keptSchema = copySchema.extend({
  name: z.string(),
  names: textsSchema,
  ports: portsSchema,
  project: z.string().optional(),
  isReplica: z.boolean(),
});
const claimSchema = z.object({
  project: z.string(),
  name: z.string(),
  host: z.string(),
  container: z.string(),
});
const choicesSchema = z.object({
  vni: z.int(),
  copies: z.array(z.object({ kept: keptSchema, rivals: z.array(copySchema).readonly() })).readonly(),
  claims: z.array(claimSchema).readonly(),
});

const fileSchema = z.object({
  boot: z.string(),
  networks: z.array(networkSchema),
  choices: z.array(choicesSchema).optional(),
});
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
  readonly choices: readonly StoredChoices[];
  readonly #file: StateFile<Content>;
  readonly #boot: string;

  constructor(stateDir: string, log: Pick<Log, 'warn'>, boot = bootId()) {
    this.#file = new StateFile(stateDir, NAMES_FILE, log);
    this.#boot = boot;
    const stored = this.#file.read();
    this.restored = stored?.boot === boot ? stored.networks : [];
    this.choices = (stored?.choices ?? []).map((network) => ({
      ...network,
      copies: network.copies.filter(({ rivals }) => stored?.boot === boot || rivals.length > 0),
    }));
  }

  write(networks: StoredNetwork[], choices: StoredChoices[] = []): void {
    this.#file.write({ boot: this.#boot, networks, choices });
  }
}
