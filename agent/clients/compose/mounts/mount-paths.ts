/** The settings with which a host's override replaces the sources of mounts. */
import { resolve } from 'node:path';
import { literal } from '../local-service.ts';
import { overriding } from '../merge-tags.ts';
import type { PlacedService } from '../placement.ts';
import { FILE_OBJECTS } from '../project.ts';
import type { Bind } from './binds.ts';

/** The path on the host for each of these mounts. */
export type MountPaths = ReadonlyMap<Bind, string>;

/** Compose merges mounts by the spelling of their targets, so this list replaces the service's whole list. */
export function volumeSettings({ name, definition }: PlacedService, paths: MountPaths): object | undefined {
  const moved = movedOf(paths).filter(([{ service, object }]) => service === name && object === undefined);
  if (moved.length === 0) return undefined;

  const volumes = definition.volumes.map((volume) => {
    const [, source] = moved.find(([{ target }]) => target === resolve('/', volume.target ?? '')) ?? [];
    return source === undefined ? volume : { ...volume, source };
  });
  const escaped: unknown = JSON.parse(JSON.stringify(volumes), (_key, value: unknown) =>
    typeof value === 'string' ? literal(value) : value,
  );
  return { volumes: overriding(escaped as object) };
}

/** The top-level keys `configs` and `secrets`. */
export function fileObjectSettings(paths: MountPaths): object {
  const sections = FILE_OBJECTS.flatMap((kind) => {
    const entries = movedOf(paths).flatMap(([{ object }, path]) =>
      object?.kind === kind ? [[object.name, { file: literal(path) }] as const] : [],
    );
    return entries.length === 0 ? [] : [[kind, new Map(entries)] as const];
  });
  return Object.fromEntries(sections);
}

function movedOf(paths: MountPaths): [Bind, string][] {
  return [...paths].filter(([{ source }, path]) => path !== source);
}
