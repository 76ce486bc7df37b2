/** Finds the settings that cannot work without Swarm, and that the user must therefore change. */
import { wordsOf } from '../named-hosts.ts';
import type { ComposeService, Project } from '../project.ts';

export const FILE_KINDS = ['secrets', 'configs'] as const;
/** Traefik 3 has a provider for Swarm, and earlier versions have a mode of the provider for Docker. */
const SWARM_PROVIDER =
  /^(?:(?:--providers\.|traefik_providers_)(?:swarm|docker[._]swarmmode)|--docker\.swarmmode)(?!=false)/i;

/** Compose's `config` accepts these settings, and `up` then fails. */
export function refusedSettings(project: Project, service: ComposeService): string[] {
  const ofFiles = FILE_KINDS.flatMap((kind) =>
    service[kind].flatMap(({ source }) => {
      const key = ['external', 'driver', 'template_driver'].find((each) => project[kind].get(source)?.[each]);
      return key === undefined ? [] : `${kind}.${source}.${key}`;
    }),
  );
  const hasClusterVolume = service.volumes.some(({ type }) => type === 'cluster');
  return hasClusterVolume ? [...ofFiles, 'a volume of the type cluster'] : ofFiles;
}

/** The names of the settings with which Traefik asks for Swarm's services, and not for containers. */
export function swarmProviderSettings(proxy: ComposeService): string[] {
  return wordsOf(proxy)
    .filter((word) => SWARM_PROVIDER.test(word))
    .map((word) => word.split('=')[0]!);
}
