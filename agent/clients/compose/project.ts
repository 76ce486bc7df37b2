/**
 * The parts of a project that matter on several hosts, from the output of `docker compose config`.
 *
 * Compose has merged the files, resolved anchors and variables, and converted all short forms. The output
 * must be YAML, because Compose's JSON lacks the `x-` keys of services.
 */
import { parse } from 'yaml';
import { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';
import { networkSchema } from './network-definition.ts';
import { mapOf, scalar, texts } from './schema-parts.ts';

/** A secret or a config of the project. */
const fileObjectSchema = z.looseObject({
  file: z.string().optional(),
  content: scalar.optional(),
  environment: z.string().optional(),
});
/** A secret or a config that a service mounts. */
const fileReferences = z
  .array(z.looseObject({ source: z.string(), target: z.string().optional() }))
  .default([]);

const serviceSchema = z.looseObject({
  build: z
    .object({
      context: z.string().default('.'),
      dockerfile: z.string().default('Dockerfile'),
      dockerfile_inline: z.string().optional(),
      additional_contexts: mapOf(scalar),
      args: mapOf(scalar),
    })
    .optional(),
  command: z.array(scalar).nullish(),
  configs: fileReferences,
  container_name: z.string().optional(),
  depends_on: mapOf(
    z.object({
      condition: z.string().optional(),
      required: z.boolean().optional(),
      restart: z.boolean().optional(),
    }),
  ),
  deploy: z
    .looseObject({
      mode: z.string().optional(),
      replicas: z.int().optional(),
      endpoint_mode: z.string().optional(),
      labels: mapOf(scalar).optional(),
      placement: z.looseObject({ constraints: texts, max_replicas_per_node: z.int().optional() }).optional(),
      resources: z.object({ reservations: z.looseObject({}).optional() }).optional(),
      update_config: z
        .looseObject({
          order: z.string().optional(),
          parallelism: z.int().optional(),
          delay: z.string().optional(),
          monitor: z.string().optional(),
        })
        .optional(),
      restart_policy: z
        .looseObject({ condition: z.string().optional(), max_attempts: z.int().optional() })
        .optional(),
    })
    .default({}),
  environment: mapOf(scalar.nullable()),
  extra_hosts: texts,
  healthcheck: z.object({ disable: z.boolean().optional(), test: z.array(scalar).optional() }).optional(),
  hostname: z.string().optional(),
  image: z.string().optional(),
  ipc: z.string().optional(),
  labels: mapOf(scalar),
  links: texts,
  logging: z.object({ driver: z.string().optional(), options: mapOf(scalar) }).optional(),
  network_mode: z.string().optional(),
  networks: mapOf(z.looseObject({ aliases: texts.optional() }).nullable()),
  pid: z.string().optional(),
  platform: z.string().optional(),
  ports: z
    .array(
      z.looseObject({
        published: scalar.optional(),
        host_ip: z.string().optional(),
        mode: z.string().optional(),
      }),
    )
    .default([]),
  pre_stop: z
    .array(
      z.object({
        command: z.array(scalar),
        user: scalar.optional(),
        privileged: z.boolean().optional(),
        working_dir: z.string().optional(),
        environment: mapOf(scalar.nullable()),
      }),
    )
    .optional(),
  profiles: texts,
  pull_policy: z.string().optional(),
  restart: z.string().optional(),
  scale: z.int().optional(),
  secrets: fileReferences,
  tmpfs: texts,
  volumes: z
    .array(
      z.looseObject({
        type: z.string(),
        source: z.string().optional(),
        target: z.string().optional(),
        read_only: z.boolean().optional(),
      }),
    )
    .default([]),
  volumes_from: texts,
});

const projectSchema = z.looseObject({
  name: z.string(),
  services: mapOf(serviceSchema),
  jobs: mapOf(z.unknown()),
  networks: mapOf(networkSchema),
  volumes: mapOf(
    z.object({
      name: z.string().optional(),
      external: z.boolean().optional(),
      driver: z.string().optional(),
      driver_opts: mapOf(scalar),
      labels: mapOf(scalar),
    }),
  ),
  secrets: mapOf(fileObjectSchema),
  configs: mapOf(fileObjectSchema),
});

export const HOSTS_KEY = 'x-hosts';
/** Compose accepts every key that begins with "x-", so a misspelt one would fall back to the default. */
export const SIMILAR_KEY = /^x-hosts?$/i;
export const SSH_KEY = 'x-ssh';
export const SIMILAR_SSH_KEY = /^x-(?:ssh|shh)(?:s|[-_]hosts?)?$/i;
/** The keys of a service whose files Compose opens whenever it reads the project. */
export const FILE_KEYS = ['env_file', 'label_file'] as const;
/** The top-level keys whose entries become files in containers. */
export const FILE_OBJECTS = ['configs', 'secrets'] as const;
export type FileObjects = (typeof FILE_OBJECTS)[number];

/** The top-level `x-hosts` of a file, or a key that resembles it. */
export interface FileTop {
  readonly file: string;
  readonly keys: Readonly<Record<string, unknown>>;
}

export type Project = z.infer<typeof projectSchema> & {
  /** For an included service, the top that gives its default, once for each `include` of its file. */
  readonly includedTops?: ReadonlyMap<string, readonly (FileTop | undefined)[]>;
  /** The sources of mounts, configs and secrets that the files give as relative paths, in absolute form. */
  readonly relativePaths?: ReadonlySet<string>;
  /** The values of the variables that configs and secrets name with `environment`, if they are set. */
  readonly fileVariables?: ReadonlyMap<string, string>;
};
export type ComposeService = z.infer<typeof serviceSchema>;

/** The keys with which a container enters a namespace of another service. */
const NAMESPACE_KEYS = ['network_mode', 'ipc', 'pid'] as const;

/** A setting for which Compose needs a container of the service `target` on the same host. */
interface ContainerReference {
  readonly key: (typeof NAMESPACE_KEYS)[number] | 'volumes_from';
  readonly target: string;
}

/** Throws OverlaydError. */
export function parseProject(yaml: string): Project {
  const parsed = projectSchema.safeParse(parse(yaml, { logLevel: 'error' }));
  if (parsed.success) return parsed.data;
  const { path, message } = parsed.error.issues[0]!;
  throw new OverlaydError(
    'OVL_COMPOSE_FAILED',
    `Compose has printed an unexpected value for "${path.join('.')}": ${message}`,
    { hint: 'Check that value in the output of "docker compose config", or upgrade Compose.' },
  );
}

/** Whether two outputs of `config` give the same containers, which do not depend on `x-` keys. */
export function isSameProject(first: string, second: string): boolean {
  const canonical = (yaml: string): string =>
    JSON.stringify(parse(yaml, { logLevel: 'error' }), (key, value: unknown) =>
      key.startsWith('x-') ? undefined : value,
    );
  return canonical(first) === canonical(second);
}

/** The number of containers that Compose starts on each of the service's hosts. */
export function containersPerHost({ scale, deploy }: ComposeService): number {
  return scale ?? deploy.replicas ?? 1;
}

export function containerReferences(service: ComposeService): ContainerReference[] {
  const namespaces = NAMESPACE_KEYS.flatMap((key) => {
    const [, target] = /^service:(.+)/.exec(service[key] ?? '') ?? [];
    return target === undefined ? [] : { key, target };
  });
  const volumes = service.volumes_from
    .filter((entry) => !entry.startsWith('container:'))
    .map((entry) => ({ key: 'volumes_from', target: entry.split(':')[0]! }) as const);
  return [...namespaces, ...volumes];
}
