/**
 * Finds containers whose configs or secrets with `content` or `environment` are outdated.
 *
 * Compose copies such a value into a new container, and leaves it out of the container's hash. The value is
 * read back from the container, so nothing has to store a digest of a secret.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { DockerApi } from '../../../runtimes/engine-api/api.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { targetOf } from '../../compose/mounts/binds.ts';
import { FILE_OBJECTS } from '../../compose/project.ts';
import type { Project } from '../../compose/project.ts';

const BLOCK_BYTES = 512;
const SIZE_FIELD = [124, 135] as const;

interface InlineValue {
  readonly title: string;
  readonly target: string;
  readonly value: string;
}

/** `reasons` are by the container's ID. */
export async function checkInlineValues(
  docker: Pick<DockerApi, 'archive'>,
  project: Project,
  containers: readonly ProjectContainer[],
): Promise<{ reasons: Map<string, string>; warnings: string[] }> {
  const reasons = new Map<string, string>();
  const warnings: string[] = [];
  const check = async (
    { id, name, mounts, startedMs }: ProjectContainer,
    inline: InlineValue,
  ): Promise<void> => {
    const { title, target, value } = inline;
    try {
      const wasFile = mounts.some((mount) => mount.target === target);
      if (wasFile || !isArchiveOf(await docker.archive(id, target), Buffer.from(value)))
        reasons.set(id, `${title} has changed`);
    } catch (error) {
      if (!(error instanceof OverlaydError)) throw error;
      // A new value changes Compose's hash, and newer versions of Compose copy the values at the first start.
      if (error.details['status'] === 404 || startedMs < 0) return;
      warnings.push(printable(`cannot check whether ${name} has the current ${title}: ${error.message}`));
    }
  };

  await Promise.all(
    containers.flatMap((container) =>
      valuesOf(project, container.service).map((each) => check(container, each)),
    ),
  );
  return { reasons, warnings };
}

function valuesOf(project: Project, service: string): InlineValue[] {
  return FILE_OBJECTS.flatMap((kind) =>
    (project.services.get(service)?.[kind] ?? []).flatMap((reference) => {
      const { environment, content } = project[kind].get(reference.source) ?? {};
      const value =
        environment === undefined ? content : (project.fileVariables?.get(environment) ?? content);
      const title = `${kind === 'configs' ? 'config' : 'secret'} "${reference.source}"`;
      return value === undefined ? [] : { title, target: targetOf(kind, reference), value };
    }),
  );
}

/** A tar archive of one file ends with the file's header, its padded content, and two empty blocks. */
function isArchiveOf(archive: Buffer, content: Buffer): boolean {
  const start = archive.length - (Math.ceil(content.length / BLOCK_BYTES) + 2) * BLOCK_BYTES;
  if (start < BLOCK_BYTES) return false;
  const size = archive.subarray(start - BLOCK_BYTES).toString('latin1', ...SIZE_FIELD);
  return (
    Number.parseInt(size, 8) === content.length &&
    archive.subarray(start, start + content.length).equals(content)
  );
}
