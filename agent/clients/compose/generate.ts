/**
 * The steps of `overlayd compose`: read the project, place its services, and write the override.
 *
 * Every check comes before the write, and Compose itself checks the project with the new override. A missing
 * network is only a warning: with the override Compose refuses to start, whereas without it Compose would
 * start every service on a bridge.
 */
import { resolve } from 'node:path';
import type { ApiClient } from '../../platform/api/client.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { quoted } from '../../platform/base/shell.ts';
import { clusterWarnings } from './cluster-warnings.ts';
import { askCluster, askNetworks } from './cluster.ts';
import type { Deployment } from './cluster.ts';
import { askLocalEngine } from './engine/local-engine.ts';
import { STANDARD_INPUT, checkListed, findFiles, listAdvice, projectDirectory, reading } from './files.ts';
import type { ProjectFiles } from './files.ts';
import { copiesValues } from './local-service.ts';
import { deployedPaths } from './mounts/deployed-paths.ts';
import { checkNetworks, creationOf } from './network-checks.ts';
import { projectNetworks } from './networks.ts';
import { checkOwnOverride, writeOverride } from './override-file.ts';
import { overrideText } from './override.ts';
import { readPlacedProject } from './sources/placed-project.ts';
import type { ComposeProgram } from './program.ts';
import { projectWarnings } from './project-warnings.ts';
import { containersPerHost, isSameProject } from './project.ts';
import { hasVirtualIp, whyNotReplaceable } from './replaceable.ts';
import { refuseDoubledData } from './stored-data.ts';

export interface ComposeRequest {
  readonly file?: readonly string[];
  readonly projectName?: string;
  readonly network?: string;
  /** The daemon's socket. */
  readonly socket: string;
}

export interface ServiceRow {
  readonly name: string;
  readonly hosts: readonly string[];
  /** This host is among `hosts`. */
  readonly local: boolean;
  readonly containersPerHost: number;
  readonly profiles: readonly string[];
}

/** The output of `-o json`. */
export interface ComposeResult {
  readonly project: string;
  readonly host: string;
  readonly file: string;
  readonly changed: boolean;
  readonly services: readonly ServiceRow[];
  /** The networks that overlayd provides or may provide. `create` is the command for a missing one. */
  readonly networks: readonly { readonly key: string; readonly name: string; readonly create?: string }[];
  readonly warnings: readonly string[];
  /** The command that starts this host's services. */
  readonly command: string;
}

/** Throws OverlaydError, and has then changed nothing. */
export async function generateOverride(
  compose: ComposeProgram,
  client: ApiClient,
  request: ComposeRequest,
  dockerHost: string | undefined,
): Promise<ComposeResult> {
  const { file = [], projectName } = request;
  const files = await findFiles(compose, file);
  checkOwnOverride(files, ownCommand({ ...request, file: [] }));
  checkListed(files);

  const cluster = await askCluster(client);
  const host = cluster.self.name;
  const known = cluster.hosts.map(({ name }) => name);
  const { project, services } = await readPlacedProject(compose, { files, projectName, known, host });
  const dataWarnings = await refuseDoubledData(compose, project.name, services, host);

  const networks = projectNetworks(project, request.network, cluster.networkNames);
  const existing = await askNetworks(client, cluster, networks);
  const { containers, ...engine } = await askLocalEngine(dockerHost, project.name, networks);
  const deployment = { projectName: project.name, services, networks, cluster, existing, engine };
  checkNetworks(deployment);

  const virtualIps = new Set(
    services
      .filter((each) => hasVirtualIp(each, containers) ?? whyNotReplaceable(each, deployment) === undefined)
      .map(({ name }) => name),
  );
  const local = services.filter(({ hosts }) => hosts.includes(host)).map(({ name }) => name);
  const deployed = await deployedPaths(project, projectDirectory(files), local, containers);
  const context = { host, project, networks, existing, virtualIps, paths: deployed.paths };
  const text = overrideText({ ...context, services, projectName, command: ownCommand(request) });
  const merged = await compose.config({ ...reading(files, projectName, [STANDARD_INPUT]), input: text });
  const isPrivate = services.some((service) => copiesValues(service, context));
  const changed = await writeOverride(files.override, text, isPrivate);

  const hasFlags = files.areGiven || projectName !== undefined;
  const needsFlags = hasFlags && !(await isReadWithoutFlags(compose, merged));
  const flags = needsFlags ? reading(files, projectName, [files.override]).flags : [];
  return {
    project: project.name,
    host,
    file: files.override,
    changed,
    services: serviceRows(deployment),
    networks: networkRows(deployment),
    warnings: [
      ...dataWarnings,
      ...deployed.warnings,
      ...projectWarnings(project, deployment, resolve(request.socket)),
      ...clusterWarnings(deployment),
      ...(needsFlags ? [flagsWarning(compose, files)] : []),
    ],
    command: [compose.name, ...flags.map(quoted), 'up -d'].join(' '),
  };
}

/** Whether a command without -f and -p finds the project `merged`. */
async function isReadWithoutFlags(compose: ComposeProgram, merged: string): Promise<boolean> {
  try {
    return isSameProject(await compose.config({}), merged);
  } catch (error) {
    if (error instanceof OverlaydError) return false;
    throw error;
  }
}

function flagsWarning({ name }: ComposeProgram, files: ProjectFiles): string {
  const fix = files.areGiven ? listAdvice(files) : 'unset COMPOSE_PROJECT_NAME';
  return `a plain "${name}" does not read this project with its override. Give each command the same flags as the one that starts the services, or ${fix}.`;
}

function ownCommand({ file = [], projectName, network }: ComposeRequest): string {
  const flags = [
    ...file.flatMap((path) => ['-f', path]),
    ...(projectName === undefined ? [] : ['-p', projectName]),
    ...(network === undefined ? [] : ['--network', network]),
  ];
  return ['overlayd compose', ...flags.map(quoted)].join(' ');
}

function serviceRows({ services, cluster }: Deployment): ServiceRow[] {
  return services.map(({ name, hosts, definition }) => ({
    name,
    hosts,
    local: hosts.includes(cluster.self.name),
    containersPerHost: containersPerHost(definition),
    profiles: definition.profiles,
  }));
}

function networkRows(deployment: Deployment): ComposeResult['networks'] {
  return deployment.networks
    .filter(({ kind }) => kind !== 'local')
    .map((network) => {
      const create = creationOf(network, deployment);
      return { key: network.key, name: network.name, ...(create !== undefined && { create }) };
    });
}
