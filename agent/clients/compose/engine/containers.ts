/** Reads the containers of a Compose project from one host's Docker. Throws OverlaydError. */
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { COMPOSE_PROJECT, isOneOff } from '../../../overlay/endpoints/service-role.ts';
import type { DockerApi } from '../../../runtimes/engine-api/api.ts';
import { listedSchema } from '../../../runtimes/engine-api/schemas.ts';

const SERVICE = 'com.docker.compose.service';
const NUMBER = 'com.docker.compose.container-number';

export interface Mount {
  /** `bind`, `volume`, `tmpfs` or `image`. */
  readonly type: string;
  /** The path on the host, or the name of a volume. */
  readonly source: string;
  readonly target: string;
  readonly isWritable: boolean;
}

export interface Health {
  /** `starting`, `healthy` or `unhealthy`. */
  readonly status: string;
  /** The end of the last check, as Docker writes it. Empty before the first check. */
  readonly checkedAt: string;
  readonly output: string;
}

export interface ProjectContainer {
  readonly id: string;
  readonly name: string;
  readonly service: string;
  /** The value of Compose's `--index`. */
  readonly number: number;
  /** `docker compose run` has created it. */
  readonly isOneOff: boolean;
  readonly image: string;
  readonly imageId: string;
  readonly labels: Readonly<Record<string, string>>;
  /** `created`, `running`, `paused`, `restarting`, `removing`, `exited` or `dead`. */
  readonly status: string;
  readonly exitCode: number;
  readonly restarts: number;
  /** Undefined without a health check, and before the first start. */
  readonly health: Health | undefined;
  /** Both times are by the host's clock. `startedMs` is negative before the first start. */
  readonly createdMs: number;
  readonly startedMs: number;
  readonly mounts: readonly Mount[];
  /** The names of its networks in Docker. */
  readonly networks: readonly string[];
}

const time = z.string().transform((text) => Date.parse(text));
const inspectedSchema = z.object({
  Id: z.string(),
  Name: z.string(),
  Image: z.string(),
  Created: time,
  RestartCount: z.int(),
  Config: z.object({ Image: z.string(), Labels: z.record(z.string(), z.string()) }),
  State: z.object({
    Status: z.string(),
    ExitCode: z.int(),
    StartedAt: time,
    Health: z
      .object({
        Status: z.string(),
        Log: z.array(z.object({ End: z.string(), Output: z.string() })).nullish(),
      })
      .nullish(),
  }),
  Mounts: z.array(
    z.object({
      Type: z.string(),
      Name: z.string().optional(),
      Source: z.string(),
      Destination: z.string(),
      RW: z.boolean(),
    }),
  ),
  NetworkSettings: z.object({ Networks: z.record(z.string(), z.unknown()).nullish() }),
});

/** All containers of the project, also the stopped ones, in the order of their numbers. */
export async function projectContainers(docker: DockerApi, project: string): Promise<ProjectContainer[]> {
  const filters = encodeURIComponent(JSON.stringify({ label: [`${COMPOSE_PROJECT}=${project}`, SERVICE] }));
  const rows = await docker.get(`/containers/json?all=1&filters=${filters}`, z.array(listedSchema));
  const containers = await Promise.all(rows.map(({ Id }) => inspectContainer(docker, Id)));
  return containers.filter((each) => each !== undefined).sort((a, b) => a.number - b.number);
}

/** Undefined if the container has been removed. */
export async function inspectContainer(docker: DockerApi, id: string): Promise<ProjectContainer | undefined> {
  const found = await unlessMissing(docker.get(`/containers/${id}/json`, inspectedSchema));
  if (found === undefined) return undefined;

  const { Labels: labels, Image: image } = found.Config;
  const { Health: health } = found.State;
  const check = health?.Log?.at(-1);
  return {
    id: found.Id,
    name: found.Name.slice(1),
    service: labels[SERVICE] ?? '',
    number: Number(labels[NUMBER] ?? 0),
    isOneOff: isOneOff(labels),
    image,
    imageId: found.Image,
    labels,
    status: found.State.Status,
    exitCode: found.State.ExitCode,
    restarts: found.RestartCount,
    health: health
      ? { status: health.Status, checkedAt: check?.End ?? '', output: check?.Output ?? '' }
      : undefined,
    createdMs: found.Created,
    startedMs: found.State.StartedAt,
    mounts: found.Mounts.map(({ Type, Name, Source, Destination, RW }) => ({
      type: Type,
      source: Type === 'volume' ? (Name ?? Source) : Source,
      target: Destination,
      isWritable: RW,
    })),
    networks: Object.keys(found.NetworkSettings.Networks ?? {}),
  };
}

/** Turns Docker's status 404 into undefined. */
export async function unlessMissing<T>(request: Promise<T>): Promise<T | undefined> {
  try {
    return await request;
  } catch (error) {
    if (error instanceof OverlaydError && error.details['status'] === 404) return undefined;
    throw error;
  }
}
