/** Finds the host names to which a service connects, as far as its command and environment show them. */
import type { ComposeService } from './project.ts';

/** The host of a URL, or a name before a port. A name that an "@" follows is a user's. */
const ADDRESS = /(?:(?:\/\/|@)([\w.-]+)|(?<![\w.-])([\w.-]+):\d)(?![^\s/@]{0,256}@)/g;
const HOST_VARIABLE = /(?:HOST|HOSTNAME|SERVER|ADDR|ADDRESS)S?$/i;
const TASKS = /\btasks\.([\w-]+)/g;

/** The words of the command, and the environment as `NAME=VALUE`. */
export function textsOf({ command, environment }: ComposeService): string[] {
  return [...(command ?? []), ...Array.from(environment, ([name, value]) => `${name}=${value ?? ''}`)];
}

/** Like `textsOf`, but also splits a command that is one script for a shell. */
export function wordsOf(service: ComposeService): string[] {
  return textsOf(service).flatMap((setting) => setting.split(/\s+/));
}

export function namedHosts(service: ComposeService): Set<string> {
  const text = textsOf(service).join(' ');
  const variables = [...service.environment].filter(([name]) => HOST_VARIABLE.test(name));
  return new Set([
    ...Array.from(text.matchAll(ADDRESS), ([, inUrl, beforePort]) => inUrl ?? beforePort!),
    ...Array.from(text.matchAll(TASKS), ([, name]) => name!),
    ...variables.flatMap(([, value]) => value?.split(/[\s,]+/) ?? []),
  ]);
}

/** The names under which Compose makes a service known on its networks. */
export function namesOf(name: string, service: ComposeService): string[] {
  const aliases = [...service.networks.values()].flatMap((attachment) => attachment?.aliases ?? []);
  return [name, service.container_name, service.hostname, ...aliases].filter((each) => each !== undefined);
}
