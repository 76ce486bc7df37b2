/** Pulls and builds the images of one host's services. Each host builds for its own architecture. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { Deployment } from '../../compose/cluster.ts';
import { inspectImage } from '../../compose/engine/image.ts';
import type { Image } from '../../compose/engine/image.ts';
import { neededBuilders } from '../../compose/foreign-service.ts';
import { imageOf, shortName } from '../../compose/images.ts';
import type { PlacedService } from '../../compose/placement.ts';
import { quotedNames } from '../../compose/service-groups.ts';
import type { HostCompose } from '../host-compose.ts';
import type { Progress } from '../progress.ts';
import type { HostLink } from '../remote/interface.ts';

const ONLY_IF_MISSING = ['missing', 'if_not_present'];

export interface ImageRequest {
  readonly link: HostLink;
  readonly compose: HostCompose;
  readonly deployment: Deployment;
  /** The services that the deployment runs on this host. */
  readonly services: readonly PlacedService[];
  /** Pull also the images that the host has. */
  readonly pullsAll: boolean;
  readonly progress: Progress;
}

/** Returns the image of each service, by the service's name. Throws OverlaydError. */
export async function fetchImages(request: ImageRequest): Promise<Map<string, Image>> {
  const { link, compose, deployment, services, pullsAll, progress } = request;
  const { projectName } = deployment;
  const nameOf = ({ name, definition }: PlacedService): string => imageOf(projectName, name, definition);
  const fetch = async (
    verb: string,
    some: readonly PlacedService[],
    flags: readonly string[] = [],
  ): Promise<void> => {
    if (some.length === 0) return;
    const subject = `the image of ${quotedNames(some)}`;
    using step = progress.follow(`${verb}ing ${subject} on ${link.name}`);
    await compose.must(
      `${verb} ${subject}`,
      [verb, ...flags, '--', ...some.map(({ name }) => name)],
      step.report,
    );
  };

  const others = deployment.services.filter((each) => !services.includes(each));
  const bases = [...neededBuilders(projectName, services, others)].toReversed();
  const built = services.filter(isBuilt);
  const builtNames = new Set([...bases, ...built].map(nameOf).map(shortName));
  const present = await Promise.all(services.map((each) => inspectImage(link.docker, nameOf(each))));
  const pulled = services.filter((service, index) => {
    const { pull_policy: policy = 'missing' } = service.definition;
    if (policy === 'never' || builtNames.has(shortName(nameOf(service)))) return false;
    return pullsAll || present[index] === undefined || !ONLY_IF_MISSING.includes(policy);
  });

  await fetch('pull', pulled, pullsAll ? ['--policy', 'always'] : []);
  for (const base of bases) await fetch('build', [base]);
  await fetch('build', built);

  const mounted = services
    .flatMap(({ definition }) => definition.volumes)
    .filter(({ type }) => type === 'image');
  for (const { source = '' } of mounted) await requireImage(link, source);
  const entries = services.map(async (each) => [each.name, await requireImage(link, nameOf(each))] as const);
  return new Map(await Promise.all(entries));
}

/** A service with a build and a policy that pulls prefers the registry. */
function isBuilt({ definition: { build, pull_policy: policy = 'build' } }: PlacedService): boolean {
  return build !== undefined && ['build', 'never'].includes(policy);
}

async function requireImage({ name: host, docker }: HostLink, name: string): Promise<Image> {
  const image = await inspectImage(docker, name);
  if (image !== undefined) return image;
  throw new OverlaydError('OVL_DEPLOY_IMAGE', printable(`host ${host} lacks the image ${name}`), {
    hint: 'Load or pull it there, or give its service a pull_policy that pulls it.',
  });
}
