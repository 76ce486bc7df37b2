/**
 * Schemas of the parts of Docker's answers that overlayd reads (Docker API 1.24 and newer). Unknown fields
 * are ignored. Missing fields get the value that Docker implies by omitting them.
 */
import { z } from 'zod';

const text = z
  .string()
  .nullish()
  .transform((value) => value ?? '');
const texts = z
  .record(z.string(), z.string().nullable())
  .nullish()
  .transform((values) =>
    Object.fromEntries(Object.entries(values ?? {}).map(([key, value]) => [key, value ?? ''])),
  );

export const versionSchema = z.object({
  Version: text,
  ApiVersion: z.string().regex(/^\d+\.\d+$/),
  MinAPIVersion: z
    .string()
    .regex(/^\d+\.\d+$/)
    .optional(),
});

const ipamConfigSchema = z.object({
  Subnet: text,
  IPRange: text,
  Gateway: text,
  /** Named addresses that are never allocated. */
  AuxiliaryAddresses: texts,
});

const attachmentSchema = z.object({
  Name: text,
  EndpointID: text,
  MacAddress: text,
  /** With prefix length; empty when there is none. */
  IPv4Address: text,
  IPv6Address: text,
});
export type Attachment = z.infer<typeof attachmentSchema>;

/** `GET /networks/{id}`; in a list `Containers` is always empty. */
export const networkSchema = z.object({
  Id: z.string().min(1),
  Name: z.string(),
  Driver: text,
  Scope: text,
  Internal: z
    .boolean()
    .nullish()
    .transform((value) => value ?? false),
  Options: texts,
  Labels: texts,
  IPAM: z
    .object({
      Driver: text,
      Options: texts,
      Config: z
        .array(ipamConfigSchema)
        .nullish()
        .transform((value) => value ?? []),
    })
    .nullish()
    .transform((value) => value ?? { Driver: '', Options: {}, Config: [] }),
  /** By container ID; `ep-ENDPOINT` while the container is being started. */
  Containers: z
    .record(z.string(), attachmentSchema)
    .nullish()
    .transform((value) => value ?? {}),
});
export type DockerNetwork = z.infer<typeof networkSchema>;

/** `GET /networks/{id}?verbose=true` of a network in swarm mode. */
export const swarmNetworkSchema = z.object({
  Services: z
    .record(
      z.string(),
      z.object({
        VIP: text,
        Tasks: z
          .array(z.object({ EndpointIP: text }))
          .nullish()
          .transform((value) => value ?? []),
      }),
    )
    .nullish()
    .transform((value) => value ?? {}),
});
export type SwarmService = z.infer<typeof swarmNetworkSchema>['Services'][string];

const names = z
  .array(z.string())
  .nullish()
  .transform((value) => value ?? []);

const endpointSettingsSchema = z.object({
  NetworkID: text,
  Aliases: names,
  /** Since Docker 25: all names of the container on this network. */
  DNSNames: names,
  Links: names,
  DriverOpts: texts,
  /** Since Docker 28. */
  GwPriority: z.number().default(0),
  /** Empty if the network gives the container no gateway of this family. */
  Gateway: text,
  IPv6Gateway: text,
  MacAddress: text,
  /** Without prefix length; empty when there is none. */
  IPAddress: text,
  GlobalIPv6Address: text,
});

/** Since Docker 28, and only with the containerd image store. */
const manifestSchema = z.object({ digest: text }).nullish();

/** `GET /containers/{id}/json`. */
export const containerSchema = z.object({
  /** With a slash before it. */
  Name: text,
  /** ID of its image. */
  Image: text,
  ImageManifestDescriptor: manifestSchema,
  State: z.object({
    /** 0 if the container is not running. */
    Pid: z.number().default(0),
    Paused: z.boolean().default(false),
    /** Error of the last failed start. */
    Error: text,
    /** Absent if nobody checks it. */
    Health: z.object({ Status: text }).nullish(),
  }),
  Config: z
    .object({
      Labels: texts,
      StopSignal: text,
      Hostname: z.string().nullish(),
      /** The name of its image, as the user gave it. */
      Image: z.string().nullish(),
      /** The keys are such as `80/tcp`. */
      ExposedPorts: z.record(z.string(), z.unknown()).nullish(),
    })
    .nullish()
    .transform((value) => value ?? { Labels: {}, StopSignal: '' }),
  RestartCount: z.number().default(0),
  HostConfig: z
    .object({
      RestartPolicy: z.object({ Name: text, MaximumRetryCount: z.number().default(0) }).nullish(),
      Privileged: z.boolean().nullish(),
      CapAdd: z.array(z.string()).nullish(),
      CapDrop: z.array(z.string()).nullish(),
      Dns: z.array(z.string()).nullish(),
    })
    .nullish()
    .transform((value) => ({
      RestartPolicy: value?.RestartPolicy ?? { Name: 'no', MaximumRetryCount: 0 },
      Privileged: value?.Privileged ?? false,
      CapAdd: value?.CapAdd ?? [],
      CapDrop: value?.CapDrop ?? [],
      Dns: value?.Dns ?? [],
    })),
  /** By the name of the network. */
  NetworkSettings: z.object({
    /** Path of its network namespace; empty if it is not running or shares another container's namespace. */
    SandboxKey: text,
    Networks: z.record(z.string(), endpointSettingsSchema),
  }),
});
export type DockerContainer = z.infer<typeof containerSchema>;

/** `GET /images/{id}/json`. */
export const imageSchema = z.object({ Config: z.object({ Labels: texts }).nullish() });

/** A row of `GET /images/json?manifests=1`. The ID of a manifest is its digest. */
export const listedImageSchema = z.object({
  Id: z.string().min(1),
  Manifests: z.array(z.object({ ID: text, Kind: text, Available: z.boolean().nullish() })).nullish(),
});

/** A row of `GET /containers/json`. */
export const listedSchema = z.object({
  Id: z.string().min(1),
  HostConfig: z
    .object({ NetworkMode: text })
    .nullish()
    .transform((value) => value ?? { NetworkMode: '' }),
});

/** The same row with the container's labels, including those of its image. `podman ps` prints it too. */
export const labelledSchema = z.object({
  Id: z.string().min(1),
  Names: z.array(z.string()).nullish(),
  State: z.string().nullish(),
  /** In seconds since 1970. Some versions of Podman print a text. */
  Created: z.unknown().optional(),
  HostConfig: z.object({ NetworkMode: text }).nullish(),
  NetworkSettings: z
    .object({ Networks: z.record(z.string(), z.object({ NetworkID: text })).nullish() })
    .nullish(),
  ImageID: text,
  ImageManifestDescriptor: manifestSchema,
  Labels: texts,
});
export type LabelledContainer = z.infer<typeof labelledSchema>;

const askedSchema = z.object({
  NetworkID: text,
  /** The requested settings, whether the container is running or not. */
  IPAMConfig: z.object({ IPv4Address: text, IPv6Address: text }).nullish(),
});

/** The same row with more fields. */
export const existingSchema = z.object({
  Id: z.string().min(1),
  /** Each begins with a slash. A name with a second slash is a link (--link) from another container. */
  Names: z
    .array(z.string())
    .nullish()
    .transform((value) => value ?? []),
  State: text,
  NetworkSettings: z.object({ Networks: z.record(z.string(), askedSchema).nullish() }).nullish(),
});
export type ExistingContainer = z.infer<typeof existingSchema>;

const swarmSchema = z.object({
  LocalNodeState: text,
  /** On managers only; port 0 means the default port. */
  Cluster: z.object({ DataPathPort: z.number().default(0) }).nullish(),
});

/** `GET /info`. */
export const infoSchema = z.object({ ServerVersion: z.string().optional(), Swarm: swarmSchema.nullish() });
export type DockerInfo = z.infer<typeof infoSchema>;

export const eventSchema = z.object({
  Type: z.string(),
  Action: z.string(),
  Actor: z.object({ ID: text, Attributes: texts }),
});
export type DockerEvent = z.infer<typeof eventSchema>;

export const messageSchema = z.object({ message: z.string() });
