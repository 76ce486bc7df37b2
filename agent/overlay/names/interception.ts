/** The state of the DNS resolver in one network namespace, and the decisions that follow from that state. */
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Container, Endpoint } from '../endpoints/endpoint.ts';
import type { ContainerResolver } from './container-resolver.ts';

/**
 * The first queries of a container wait at most this long for its search order. Most DNS clients give up
 * after 5 s.
 */
const SEARCH_ORDER_MS = 4_000;

/** The resolver of one network namespace, and the state of opening it. */
export interface Interception {
  readonly netns: string;
  readonly dns: NonNullable<Endpoint['dns']>;
  /** Undefined while the runtime has not described the container. */
  container: Container | undefined;
  readonly sinceMs: number;
  /** Undefined while the resolver is being opened, and after a failure. */
  resolver?: ContainerResolver;
  /** The first attempt to open the resolver. */
  opening?: Promise<void>;
  failure?: Error;
  /** Queries wait until this time while the search order is incomplete. The first query sets it. */
  waitUntilMs?: number;
}

/**
 * True while a runtime that has its own resolver at the intercepted address has not described the container.
 * That resolver may know further networks, which Docker reports only after the container has started.
 */
export function isProvisional({ dns, container }: Interception): boolean {
  return container === undefined && dns.upstream === dns.intercept;
}

/** Whether a resolver can be kept after the endpoints of its namespace have changed. */
export function isReusable(
  current: Interception,
  dns: Endpoint['dns'],
  container: Container | undefined,
): boolean {
  if (dns?.intercept !== current.dns.intercept || dns.upstream !== current.dns.upstream) return false;
  // Once the runtime describes the container, its namespace exists, so a failed resolver is replaced without
  // delay.
  if (current.container === undefined) return container === undefined || current.failure === undefined;
  if (container?.id !== current.container.id) return false;
  return current.failure === undefined || !hasRuntimeRestarted(current.container, container);
}

export function hasRuntimeRestarted(before: Container | undefined, after: Container | undefined): boolean {
  return (
    before !== undefined && after !== undefined && before.resolverGeneration !== after.resolverGeneration
  );
}

/**
 * A lookup on only some of a container's networks could find the wrong container, so its first queries wait
 * for all.
 */
export function isReady(interception: Interception): boolean {
  if (!isProvisional(interception) && interception.container?.isIncomplete !== true)
    interception.waitUntilMs = 0;
  interception.waitUntilMs ??= monotonicMs() + SEARCH_ORDER_MS;
  return monotonicMs() >= interception.waitUntilMs;
}
