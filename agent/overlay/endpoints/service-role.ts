/**
 * Derives a container's role as a backend of services from its labels, its health and the signals that it
 * receives.
 */
import { constants } from 'node:os';
import { SAME_HOST } from '../../../proto/services/preference.ts';
import type { Health, ServiceRole } from '../../../proto/state/values/endpoint.ts';
import type { Workload } from './endpoint.ts';

export const SERVICE_LABEL = 'overlayd.service';
export const ENDPOINT_LABEL = 'overlayd.endpoint';
export const PREFER_LABEL = 'overlayd.prefer';
export const COMPOSE_PROJECT = 'com.docker.compose.project';
export const ONE_OFF_LABEL = 'com.docker.compose.oneoff';
/** A label of a host name: RFC 1123, section 2.1, and the underscore, which containers' names have. */
const NAME = /^[a-z0-9_]([a-z0-9_.-]{0,61}[a-z0-9_])?$/i;
const CHECKED: readonly string[] = ['healthy', 'starting', 'unhealthy'] satisfies Health[];
const KILL = 9;
/** The kernel's real-time signals start at 32, but the C library reserves the first two. */
const SIGRTMIN = 34;

type Labels = Readonly<Record<string, string>>;

/** The service that the container's label names, if the name is valid. */
export function labelledService(labels: Labels): string | undefined {
  const name = labels[SERVICE_LABEL];
  return name !== undefined && NAME.test(name) ? name : undefined;
}

/** Whether "docker compose run" has created the container. It inherits the labels of its Compose service. */
export function isOneOff(labels: Labels): boolean {
  return labels[ONE_OFF_LABEL] === 'True';
}

/** The service that a container joins by its label. A one-off container also needs that name as an alias. */
export function joinedService(labels: Labels, aliases: readonly string[]): string | undefined {
  const name = labelledService(labels);
  const hasAlias = aliases.some((alias) => alias.toLowerCase() === name?.toLowerCase());
  return isOneOff(labels) && !hasAlias ? undefined : name;
}

/** Whether the container's aliases get virtual IPs even if no other container has them. */
export function wantsVip(labels: Labels): boolean {
  return labels[ENDPOINT_LABEL] === 'vip';
}

export interface ContainerState {
  /** Docker's health status; empty without a health check. */
  health: string;
  /** The container was told to stop, or has exited. */
  isEnding: boolean;
  isPaused: boolean;
}

function healthOf({ health, isEnding, isPaused }: ContainerState): Health {
  if (isEnding) return 'draining';
  // A paused backend gets connections as a last resort, which one that has never been healthy must not.
  if (isPaused && health !== 'starting') return 'paused';
  return CHECKED.includes(health) ? (health as Health) : 'running';
}

/** `aliases` are those that the runtime has given the container on the network. */
export function roleOf(
  labels: Labels,
  state: ContainerState,
  aliases: readonly string[] = [],
): NonNullable<Workload['role']> {
  return {
    health: healthOf(state),
    isRoundRobin: labels[ENDPOINT_LABEL] === 'dnsrr',
    isLabelled: joinedService(labels, aliases) !== undefined,
    ...preferenceOf(labels[PREFER_LABEL]),
    ...(wantsVip(labels) && { wantsVip: true }),
  };
}

/** The part of a role that follows from the value of the label `overlayd.prefer`, or of such an option. */
export function preferenceOf(prefer: string | undefined): Pick<ServiceRole, 'prefersSameHost'> {
  return prefer === SAME_HOST ? { prefersSameHost: true } : {};
}

/** Describes the labels that have invalid values. */
export function labelProblems(labels: Labels): string[] {
  const { [SERVICE_LABEL]: service, [ENDPOINT_LABEL]: endpoint = 'vip' } = labels;
  const { [PREFER_LABEL]: prefer = SAME_HOST } = labels;
  return [
    ...(service === undefined || NAME.test(service)
      ? []
      : [
          `${SERVICE_LABEL}="${service}" is not a valid name: use up to 63 letters, digits, dots, dashes and underscores`,
        ]),
    ...(['vip', 'dnsrr'].includes(endpoint)
      ? []
      : [`${ENDPOINT_LABEL}="${endpoint}" is neither vip nor dnsrr`]),
    ...(prefer === SAME_HOST ? [] : [`${PREFER_LABEL}="${prefer}" has an unknown value: use ${SAME_HOST}`]),
  ];
}

/**
 * Whether a signal number ends a container. `stopSignal` has a form such as `SIGTERM`, `TERM`, `15` or
 * `SIGRTMIN+3`.
 */
export function isEnd(signal: string, stopSignal: string): boolean {
  return [KILL, signalNumber(stopSignal === '' ? 'TERM' : stopSignal)].includes(Number(signal));
}

function signalNumber(name: string): number | undefined {
  if (/^\d+$/.test(name)) return Number(name);
  const plain = name.toUpperCase().replace(/^SIG/, '');
  const [, more] = /^RTMIN(?:\+(\d+))?$/.exec(plain) ?? [];
  if (plain.startsWith('RTMIN')) return SIGRTMIN + Number(more ?? 0);
  return (constants.signals as Readonly<Record<string, number>>)[`SIG${plain}`];
}
