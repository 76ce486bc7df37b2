/**
 * `networks.json`: the created, removed and set-aside networks. If all hosts were down, there is no other
 * copy, so the file is written before a change is announced.
 */
import { z } from 'zod';
import type { SavedNetworks } from '../../../../proto/networks/registry.ts';
import { GONE_MAX, NETWORKS_MAX } from '../../../../proto/networks/registry.ts';
import type { MadeNetwork } from '../../../../proto/state/values/network.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';

const id = z.string().regex(/^[0-9a-f]{32}$/);
const networksSchema = z
  .array(
    z.object({
      name: z.string(),
      vni: z.int(),
      subnet: z.string(),
      gateway: z.string(),
      mtu: z.int(),
      encrypted: z.boolean(),
      made: z.object({
        id,
        creator: z.string(),
        hlc: z
          .string()
          .regex(/^\d{1,20}$/)
          .transform(BigInt),
        revision: z.int(),
        subnet6: z.string(),
        gateway6: z.string(),
        internal: z.boolean(),
        labels: z.record(z.string(), z.string()),
        chosen: z.object({ vni: z.boolean(), subnet: z.boolean(), mtu: z.boolean() }),
      }),
    }),
  )
  .max(NETWORKS_MAX);
const goneSchema = z.object({
  id,
  atMs: z.number(),
  name: z.string(),
  by: z.string(),
  protection: z
    .object({ generation: z.int(), revision: z.int(), labels: z.record(z.string(), z.string()) })
    .optional(),
});
const fileSchema = z.object({
  made: networksSchema,
  setAside: networksSchema.optional(),
  gone: z.array(goneSchema).max(GONE_MAX),
});

function toJson(network: MadeNetwork): object {
  return { ...network, made: { ...network.made, hlc: String(network.made.hlc) } };
}

export const NETWORK_FILE: StateFormat<SavedNetworks | undefined> = {
  name: 'networks.json',
  subject: 'the network definitions',
  schema: fileSchema,
  empty: undefined,
  encode: ({ made, gone, setAside }) => ({ made: made.map(toJson), gone, setAside: setAside?.map(toJson) }),
  writing: 'durable',
  ifDamaged: 'set-aside',
  failsOnReadError: true,
  consequence: 'they are restored from other hosts',
};
