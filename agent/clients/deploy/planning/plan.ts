/**
 * Compares a project's files with its hosts. Every check and every fetch of an image happens here, so that a
 * refusal leaves all containers as they are.
 */
import { resolve } from 'node:path';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { clusterObstacles, clusterWarnings, runningBackends } from '../../compose/cluster-warnings.ts';
import { askNetworks } from '../../compose/cluster.ts';
import { projectDirectory } from '../../compose/files.ts';
import type { Deployment } from '../../compose/cluster.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { ComposeRequest } from '../../compose/generate.ts';
import { imageOf } from '../../compose/images.ts';
import { projectNetworks } from '../../compose/networks.ts';
import type { PlacedService } from '../../compose/placement.ts';
import { projectObstacles, projectWarnings } from '../../compose/project-warnings.ts';
import type { Project } from '../../compose/project.ts';
import { hasHealthCheck, isJob, whyNotReplaceable } from '../../compose/replaceable.ts';
import { servicesThat } from '../../compose/service-groups.ts';
import { refuseDoubledData } from '../../compose/stored-data.ts';
import type { OpenProject } from '../open-project.ts';
import type { Progress } from '../progress.ts';
import { settled } from '../settle.ts';
import { checkData, dataOf } from './data-checks.ts';
import type { DataState } from './data-checks.ts';
import { checkConditions, markRestarts } from './dependencies.ts';
import { missingNetworks } from './networks.ts';
import type { MissingNetwork } from './networks.ts';
import { selectServices } from './selection.ts';
import { stepsOf } from './steps.ts';
import type { ServiceFacts, ServicePlan, Step } from './steps.ts';
import { containersOf, isRunning, surveyHosts } from './survey.ts';
import type { Survey } from './survey.ts';
import { prepareHost } from './target-host.ts';
import type { TargetHost } from './target-host.ts';
import { checkUpdateSettings, updateSettings } from './update-settings.ts';
import { addressWarning, orphanWarning, silentHostWarning } from './warnings.ts';

export interface PlanRequest extends ComposeRequest {
  /** The services that the user has named. */
  readonly names: readonly string[];
  readonly profile?: readonly string[];
  readonly pull?: true;
  readonly force?: true;
  readonly removeOrphans?: true;
}

export interface Plan {
  readonly open: OpenProject;
  readonly deployment: Deployment;
  /** The hosts that have containers of the project, or get some. */
  readonly hosts: readonly TargetHost[];
  readonly networks: readonly MissingNetwork[];
  /** Each service comes after its dependencies. */
  readonly services: readonly ServicePlan[];
  /** The removals of services that the files no longer have. */
  readonly orphans: readonly Step[];
  readonly steps: readonly Step[];
  readonly warnings: readonly string[];
}

/** Throws OverlaydError. */
export async function makePlan(open: OpenProject, request: PlanRequest, progress: Progress): Promise<Plan> {
  const { names, projectName, profile = [] } = request;
  const { cluster, entry } = open;
  const { project, services } = await open.placed();
  const { named, candidates, profiles } = await selectServices(open, services, names, {
    projectName,
    profiles: profile,
  });
  const networks = projectNetworks(project, request.network, cluster.networkNames);
  const existing = await askNetworks(entry.daemon, cluster, networks);
  const engine = { byName: new Map() };
  const deployment = {
    projectName: open.name,
    services,
    networks,
    cluster,
    existing,
    engine,
    isRolledOut: true,
  };
  refuseObstacles(project, { ...deployment, services: candidates });
  const settingWarnings = checkUpdateSettings(candidates);

  const placed = withNeeded(named, candidates, deployment, []);
  const survey = await surveyHosts(open, deployment, { placed, related: candidates });
  const selected = withNeeded(named, candidates, deployment, survey.hosts);

  const isForced = request.force === true;
  const choices = { projectName, profiles };
  const preparation = {
    open,
    project,
    deployment,
    enabled: candidates,
    selected,
    choices,
    pullsAll: request.pull === true,
    isForced,
    progress,
  };
  const involved = survey.hosts.filter(
    ({ link, containers }) =>
      containers.length > 0 || selected.some(({ hosts }) => hosts.includes(link.name)),
  );
  const hosts = await settled(involved.map((host) => prepareHost(host, preparation)));
  for (const host of hosts) await refuseDoubledImages(host);

  const state = { project, directory: projectDirectory(open.files), deployment, survey, targets: hosts };
  const facts = candidates.map((service) => factsOf(service, selected.includes(service), state));
  checkConditions(project, facts);
  const plans: ServicePlan[] = [];
  for (const each of facts) {
    markRestarts(
      each,
      plans.flatMap(({ steps }) => steps),
      hosts,
    );
    plans.push({ ...each, steps: stepsOf(each, hosts, drainedTest(each.service, deployment)) });
  }

  // --force does not reach the dependencies of the named services.
  const dataWarnings = [
    ...(await checkData(
      selected.filter((each) => !named.includes(each)),
      state,
      false,
    )),
    ...(await checkData(named, state, isForced)),
  ];
  const missing = missingNetworks(deployment, hosts, [entry, ...survey.hosts.map(({ link }) => link)]);
  const orphans = orphanSteps(project, hosts);
  const removed = request.removeOrphans ? orphans : [];
  const warnings = [
    ...projectWarnings(project, deployment, resolve(request.socket)),
    ...clusterWarnings(deployment),
    ...settingWarnings,
    ...hosts.flatMap(({ files }) => files.warnings),
    ...dataWarnings,
    ...silentHostWarning(plans, deployment, survey),
    ...addressWarning(plans, hosts),
    ...(request.removeOrphans ? [] : orphanWarning(orphans)),
  ];
  return {
    open,
    deployment,
    hosts,
    networks: missing,
    services: plans,
    orphans: removed,
    steps: [
      ...missing.map(({ spec }): Step => ({ action: 'create', network: spec.name })),
      ...removed,
      ...plans.flatMap(({ steps }) => steps),
    ],
    warnings: [...new Set(warnings)],
  };
}

function refuseObstacles(project: Project, deployment: Deployment): void {
  const provided = deployment.services.filter(({ definition }) => 'provider' in definition);
  const obstacles = [
    ...projectObstacles(project, deployment),
    ...clusterObstacles(deployment),
    ...(provided.length === 0
      ? []
      : [
          `${servicesThat(provided, 'has', 'have')} a provider, which would run on this machine. Move that to another project.`,
        ]),
  ];
  if (obstacles.length === 0) return;
  const lines = obstacles.map((text) => `\n  ${printable(text)}`).join('');
  throw new OverlaydError('OVL_DEPLOY_PROJECT', `the project cannot run as it is:${lines}`, {
    hint: 'Nothing was changed.',
  });
}

/** Adds the jobs that the named services await, and the dependencies that run nowhere. */
function withNeeded(
  named: readonly PlacedService[],
  candidates: readonly PlacedService[],
  deployment: Deployment,
  hosts: Survey['hosts'],
): PlacedService[] {
  const runs = (service: PlacedService): boolean =>
    hosts.some((host) => containersOf(service.name, host).some(isRunning)) ||
    runningBackends(service, deployment).some(({ alive }) => alive);
  // The loop also visits the services that it adds.
  const selected = new Set(named);
  for (const { definition } of selected)
    for (const other of candidates.filter(({ name }) => definition.depends_on.has(name)))
      if (isJob(other, deployment.services) || !runs(other)) selected.add(other);
  return candidates.filter((service) => selected.has(service));
}

/** The images are there now, so the check of `overlayd compose` has nothing left to warn of. */
async function refuseDoubledImages({ name, deployment, services, images }: TargetHost): Promise<void> {
  const { projectName } = deployment;
  const volumes = new Map(
    services.map((each) => [
      imageOf(projectName, each.name, each.definition),
      [...images.get(each.name)!.volumes],
    ]),
  );
  const engine = { name: 'docker compose', imageVolumes: async (image: string) => volumes.get(image) };
  await refuseDoubledData(engine, projectName, deployment.services, name);
}

function factsOf(service: PlacedService, isSelected: boolean, state: DataState): ServiceFacts {
  const { name, definition } = service;
  const { deployment, targets } = state;
  const images = targets.flatMap((host) => host.images.get(name) ?? []);
  const data = dataOf(service, state);
  const [limit] = [
    ...images.flatMap((image) => whyNotReplaceable(service, deployment, image) ?? []),
    ...(data === undefined ? [] : [`stores data (${data})`]),
  ];
  // The image of a service that is only watched is unknown, and its containers show their own health.
  const isChecked = images.every((image) => hasHealthCheck(definition, image));
  const facts = {
    service,
    limit,
    hasHealthCheck: isChecked,
    settings: updateSettings(definition, isChecked),
  };
  if (!isSelected) return { ...facts, kind: 'watched' };
  if (isJob(service, deployment.services)) return { ...facts, kind: 'job' };
  return { ...facts, kind: limit === undefined ? 'replaceable' : 'in-place' };
}

function drainedTest(
  service: PlacedService,
  deployment: Deployment,
): (host: string, container: ProjectContainer) => boolean {
  const drained = runningBackends(service, deployment).filter(({ state }) => state === 'draining');
  return (host, { name }) => drained.some((each) => each.host === host && each.container === name);
}

function orphanSteps({ services }: Project, hosts: readonly TargetHost[]): Step[] {
  return hosts.flatMap(({ name: host, containers }) =>
    Array.from(new Set(containers.map(({ service }) => service)).difference(services), (service): Step => ({
      action: 'remove',
      service,
      host,
      reason: 'the files no longer have it',
    })),
  );
}
