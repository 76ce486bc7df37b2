/**
 * A Compose file with only what Compose needs to act on existing containers, which it finds by their labels.
 *
 * Unlike the user's files, it needs no `env_file`, and has no network or volume that Compose could remove.
 */
import { literal } from '../../compose/local-service.ts';
import type { Project } from '../../compose/project.ts';

export function stubProject({ services }: Project, names: Iterable<string>): string {
  const stubs = Array.from(names, (name) => [
    name,
    { image: 'unused', network_mode: 'none', pre_stop: services.get(name)?.pre_stop },
  ]);
  return JSON.stringify({ services: new Map(stubs as [string, object][]) }, (_key, value: unknown) => {
    if (value instanceof Map) return Object.fromEntries(value) as object;
    return typeof value === 'string' ? literal(value) : value;
  });
}
