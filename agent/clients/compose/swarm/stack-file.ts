/**
 * Decides whether a project is a stack file of Swarm.
 *
 * Compose's output does not tell, so the file's own settings decide. A wrong "yes" recreates the containers
 * of an ordinary project, because they get further aliases. So a setting counts only if it makes no sense
 * without Swarm.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { namedHosts, namesOf } from '../named-hosts.ts';
import type { ComposeService, Project } from '../project.ts';
import { refusedSettings, swarmProviderSettings } from './swarm-only.ts';
import { hasSwarmField, templatedValues } from './templates.ts';

export const STACK_KEY = 'x-swarm-stack';
const SWARM_KEYS = ['labels', 'rollback_config', 'placement'];
/** Ordinary projects have these keys of `update_config` for `overlayd deploy`. */
const UPDATE_KEYS = ['order', 'monitor'];
/** Ordinary projects have these keys of `deploy` too, or an overlay network, but rarely both. */
const SHARED_KEYS = ['mode', 'replicas', 'restart_policy', 'endpoint_mode', 'update_config'];

const decisions = new WeakMap<Project, boolean>();

/** Throws OverlaydError. */
export function isStackFile(project: Project): boolean {
  return decisions.getOrInsertComputed(
    project,
    () => declaration(project) ?? (hasLastingSign(project) || hasPassingSign(project)),
  );
}

/** Whether the project would stop counting as a stack file once the user has followed the warnings. */
export function needsDeclaration(project: Project): boolean {
  return declaration(project) === undefined && !hasLastingSign(project) && hasPassingSign(project);
}

export function isSwarmJob({ deploy: { mode } }: ComposeService): boolean {
  return mode === 'replicated-job' || mode === 'global-job';
}

/** The name that Swarm gives a service. */
export function swarmName(project: Project, service: string): string {
  return `${project.name}_${service}`;
}

/** Like `swarmName`, but undefined if the project already uses that name. */
export function missingAlias(project: Project, service: string): string | undefined {
  const alias = swarmName(project, service);
  const isTaken = [...project.services].some((entry) => namesOf(...entry).includes(alias));
  return isTaken ? undefined : alias;
}

function declaration(project: Project): boolean | undefined {
  const value = project[STACK_KEY];
  if (value === undefined || typeof value === 'boolean') return value;
  // A variable can only give a text.
  if (value === 'true' || value === 'false') return value === 'true';
  const message = `${STACK_KEY} must be true or false, but is ${JSON.stringify(value)}`;
  throw new OverlaydError('OVL_USAGE', printable(message), {
    hint: `Write "${STACK_KEY}: true" if Swarm has run the file, and "${STACK_KEY}: false" otherwise.`,
    exitCode: 2,
  });
}

/** Compose and the schema turn some absent keys into empty ones. */
function isSet(value: unknown): boolean {
  if (value instanceof Map) return value.size > 0;
  return typeof value === 'object' ? Object.values(value ?? {}).some(isSet) : value !== undefined;
}

/** Whether the project has a setting that a warning asks to change. */
function hasPassingSign(project: Project): boolean {
  return project.services
    .values()
    .some(
      (service) =>
        refusedSettings(project, service).length > 0 ||
        swarmProviderSettings(service).length > 0 ||
        templatedValues(project, service).some(({ text }) => hasSwarmField(text)),
    );
}

function hasLastingSign(project: Project): boolean {
  const services = [...project.services.values()];
  const hasOverlay = [...project.networks.values()].some(({ driver }) => driver === 'overlay');
  const keys = hasOverlay ? [...SWARM_KEYS, ...SHARED_KEYS] : SWARM_KEYS;
  const hosts = new Set(services.flatMap((service) => [...namedHosts(service)]));
  const isCalledAsInSwarm = (name: string): boolean =>
    hosts.has(swarmName(project, name)) && missingAlias(project, name) !== undefined;

  return [...project.services].some(
    ([name, service]) =>
      keys.some((key) => isSet(service.deploy[key])) ||
      Object.keys(service.deploy.update_config ?? {}).some((key) => !UPDATE_KEYS.includes(key)) ||
      isSwarmJob(service) ||
      isCalledAsInSwarm(name),
  );
}
