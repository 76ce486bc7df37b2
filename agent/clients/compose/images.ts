/** The images that a service runs and is built from, as far as the project's files tell. */
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import type { ComposeService } from './project.ts';

/** The instructions of a Dockerfile that can name an image. */
const NAMES_IMAGE = /^\s*(?:FROM\s|ARG\s)|\bfrom=/i;

/** The image of a service. Compose names a built image after the project and the service. */
export function imageOf(projectName: string, name: string, { image }: ComposeService): string {
  return image ?? `${projectName}-${name}`;
}

/** Makes the spellings of one image equal. */
export function shortName(image: string): string {
  return image.replace(/^docker\.io\/(?:library\/)?/, '').replace(/:latest$/, '');
}

/** The lines of the service's Dockerfile. There are none if this host cannot read it, so cannot build it. */
export function dockerfileLines({ build }: ComposeService): string[] {
  if (build === undefined) return [];
  const path = resolve(build.context, build.dockerfile);
  try {
    return (build.dockerfile_inline ?? (statSync(path).isFile() ? readFileSync(path, 'utf8') : '')).split(
      '\n',
    );
  } catch {
    return [];
  }
}

/**
 * The words that may name an image which the service's build needs. "service:NAME" stands for the image of
 * that service.
 */
export function buildInputs(service: ComposeService): string[] {
  const { build } = service;
  if (build === undefined) return [];
  const contexts = build.additional_contexts.values().map((each) => each.replace('docker-image://', ''));
  const words = dockerfileLines(service)
    .filter((line) => NAMES_IMAGE.test(line))
    .flatMap((line) => line.split(/[\s=,"']+/));
  return [...contexts, ...build.args.values(), ...words];
}
