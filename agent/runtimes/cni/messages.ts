/**
 * The network configuration that a CNI plugin reads from its standard input (specification 1.1, and
 * CONVENTIONS.md).
 */
import { z } from 'zod';

/** In ascending order. packaging/plugin.sh has the same list. */
export const CNI_VERSIONS: readonly string[] = ['0.3.0', '0.3.1', '0.4.0', '1.0.0', '1.1.0'];

export const versionSchema = z.object({ cniVersion: z.string() });

/** Only the fields that identify the network, so that a DEL succeeds after an ADD with invalid values. */
export const networkSchema = versionSchema.extend({
  name: z.string().min(1),
  /** The name of overlayd's network, if it differs from `name`. */
  network: z.string().min(1).optional(),
});

/** Go matches keys in any case. containerd and Nomad send `HostPort`, and Podman sends `hostPort`. */
function withLowerCaseKeys(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key.toLowerCase(), each]));
}

const portMappingSchema = z.preprocess(
  withLowerCaseKeys,
  z.object({
    hostport: z.int().min(0).max(65_535),
    containerport: z.int().min(1).max(65_535),
    protocol: z
      .string()
      .toLowerCase()
      .transform((text) => text || 'tcp')
      .pipe(z.enum(['tcp', 'udp', 'sctp']))
      .default('tcp'),
    hostip: z.string().nullish(),
  }),
);

const textsSchema = z.array(z.string());
const labelsSchema = z
  .array(z.object({ key: z.string() }))
  .optional()
  .catch(undefined);
const dnsSchema = z.looseObject({ nameservers: textsSchema.nullish() });

const resultSchema = z.looseObject({
  interfaces: z
    .array(z.looseObject({ name: z.string(), mac: z.string().optional(), sandbox: z.string().optional() }))
    .nullish(),
  ips: z.array(z.looseObject({ address: z.string(), interface: z.int().nullish() })).nullish(),
  routes: z.array(z.looseObject({ dst: z.string(), gw: z.string().nullish() })).nullish(),
  dns: dnsSchema.nullish(),
});
export type CniResult = z.infer<typeof resultSchema>;

export const configSchema = networkSchema.extend({
  ipam: z.object({ type: z.string().optional() }).nullish(),
  /** The operator's DNS settings. They replace overlayd's in the result. */
  dns: dnsSchema.nullish(),
  args: z
    .looseObject({ cni: z.looseObject({ ips: textsSchema.nullish(), labels: labelsSchema }).nullish() })
    .nullish(),
  runtimeConfig: z
    .object({
      portMappings: z.array(portMappingSchema).nullish(),
      ips: textsSchema.nullish(),
      mac: z.string().nullish(),
      /** Podman sends the aliases of all networks, by the network's name. */
      aliases: z.union([textsSchema, z.record(z.string(), textsSchema.nullable())]).nullish(),
    })
    .nullish(),
  prevResult: resultSchema.nullish(),
});

/**
 * The keys that the specification defines or runtimes add, and that need no action. A file without a list
 * passes the list's keys too.
 */
const IGNORED_KEYS = [
  'type',
  'capabilities',
  'ipMasq',
  'cniVersions',
  'disableCheck',
  'disableGC',
  'loadOnlyInlinedPlugins',
];
export const CONFIG_KEYS: readonly string[] = [...configSchema.keyof().options, ...IGNORED_KEYS];
/** The specification reserves the keys with this prefix for runtimes. */
export const RESERVED_PREFIX = 'cni.dev/';
export type CniConfig = z.infer<typeof configSchema>;

/** Go writes null for an empty list. */
const attachmentsSchema = z.array(z.object({ containerID: z.string(), ifname: z.string() })).nullish();

export const gcSchema = z.object({
  'cni.dev/valid-attachments': attachmentsSchema,
  /** The name of the key in the first edition of specification 1.1.0. */
  'cni.dev/attachments': attachmentsSchema,
});
