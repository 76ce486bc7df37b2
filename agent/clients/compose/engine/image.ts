/** Reads an image from one host's Docker. Throws OverlaydError. */
import { z } from 'zod';
import type { DockerApi } from '../../../runtimes/engine-api/api.ts';
import { unlessMissing } from './containers.ts';

export interface Image {
  readonly id: string;
  /** The paths that it declares as volumes. */
  readonly volumes: readonly string[];
  /** The command of its health check, as in a Compose file. */
  readonly healthTest: readonly string[];
}

const inspectedSchema = z.object({
  Id: z.string(),
  Config: z
    .object({
      Volumes: z.record(z.string(), z.unknown()).nullish(),
      Healthcheck: z.object({ Test: z.array(z.string()).nullish() }).nullish(),
    })
    .nullish(),
});

/** Undefined if the host lacks the image. */
export async function inspectImage(docker: DockerApi, name: string): Promise<Image | undefined> {
  const found = await unlessMissing(docker.get(`/images/${encodeURIComponent(name)}/json`, inspectedSchema));
  return (
    found && {
      id: found.Id,
      volumes: Object.keys(found.Config?.Volumes ?? {}),
      healthTest: found.Config?.Healthcheck?.Test ?? [],
    }
  );
}
