/**
 * Drains containers through the admin API of their host, for `overlayd services drain` and for deployments.
 *
 * 1. All live hosts confirm a serving replacement, so that no client finds a name without a backend.
 * 2. The containers are marked, and all live hosts confirm that.
 * 3. Reverse proxies get time to reload.
 * 4. The daemon resets each remaining connection between two requests.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { ApiClient } from '../../platform/api/client.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import { servicesApi } from '../../overlay/services/api.ts';

type Client = Pick<ApiClient, 'ask'>;

export interface DrainOptions {
  /** The longest wait for connections, from the moment at which proxies have reloaded. */
  readonly timeoutMs: number;
  /** Selects the names that must keep a serving backend. By default, none must. */
  readonly keepsServing?: (name: string) => boolean;
  /** Gets a short sentence at each change. */
  readonly onProgress?: (text: string) => void;
}

export interface DrainResult {
  /** The connections that were still in use at the timeout. */
  readonly remaining: number;
  /** The live hosts that have not confirmed. */
  readonly unconfirmed: readonly string[];
  /** The containers whose connections cannot be read. */
  readonly unobserved: readonly string[];
}

export const DRAIN_TIMEOUT_MS = 30_000;
export const LAST_BACKEND = 'OVL_LAST_BACKEND';
const POLL_MS = 200;
/** The wait for the record of a backend that has just become healthy, or has just started. */
const REPLACEMENT_MS = { known: 10_000, unknown: 3_000 };
/** The time in which hosts update their tables, and the connections that they have begun arrive. */
const SETTLE_MS = 1_000;
/** Traefik applies at most one change in two seconds, and takes further seconds on a busy host. */
const PROXY_RELOAD_MS = 5_000;
/** The time that requests get in a container whose connections cannot be read. */
const UNOBSERVED_MS = 10_000;

/**
 * Resolves when the containers can be stopped without failing a request, or at the timeout. Rejects with
 * OverlaydError, which has the code LAST_BACKEND if nothing was drained for lack of a replacement.
 */
export async function drainContainers(
  client: Client,
  wanted: readonly string[],
  options: DrainOptions,
): Promise<DrainResult> {
  const report = withoutRepeats(options.onProgress);
  const { containers, unconfirmed: unaware } = await awaitReplacements(client, wanted, options, report);
  if (containers.length === 0) return { remaining: 0, unconfirmed: [], unobserved: [] };

  const body = { containers };
  await client.ask(servicesApi.drain, { body });
  report('waiting until all hosts send no new connections');
  const { unconfirmed, hasProxies } = await client.ask(servicesApi.confirm, { body });

  if (hasProxies) report('waiting for proxies to reload');
  const settledMs = monotonicMs() + (hasProxies ? PROXY_RELOAD_MS : SETTLE_MS);
  for (; ; await sleep(POLL_MS)) {
    const waitedMs = monotonicMs() - settledMs;
    const resets = waitedMs >= 0;
    const { open, unobserved } = await client.ask(servicesApi.connections, { body: { containers, resets } });
    if (!resets) continue;

    const isBlind = unobserved.length > 0 && waitedMs < UNOBSERVED_MS;
    // The resets begin with the first request for them, so one more request follows even without time.
    const isLate = waitedMs >= Math.max(options.timeoutMs, POLL_MS);
    if ((open === 0 && !isBlind) || isLate)
      return { remaining: open, unconfirmed: [...new Set([...unaware, ...unconfirmed])], unobserved };
    report(open === 0 ? 'waiting for requests to end' : `waiting for ${connectionsText(open)}`);
  }
}

/** Resolves when all live hosts know the containers' own state again. Rejects with OverlaydError. */
export async function resumeContainers(
  client: Client,
  containers: readonly string[],
): Promise<Pick<DrainResult, 'unconfirmed'>> {
  const body = { containers: [...containers] };
  await client.ask(servicesApi.resume, { body });
  const { unconfirmed } = await client.ask(servicesApi.confirm, { body });
  return { unconfirmed };
}

/** Says why a request may still fail. Empty after a complete drain. */
export function drainWarnings({
  remaining = 0,
  unconfirmed = [],
  unobserved = [],
}: Partial<DrainResult>): string[] {
  return [
    remaining > 0 ? `the timeout has passed with ${connectionsText(remaining)} still in use` : [],
    unconfirmed.length > 0 ? `these hosts have not confirmed the change: ${listedHosts(unconfirmed)}` : [],
    unobserved.length > 0 ? `overlayd cannot see the connections of ${listed(unobserved)}` : [],
  ].flat();
}

async function awaitReplacements(
  client: Client,
  containers: readonly string[],
  { keepsServing = (): boolean => false }: DrainOptions,
  report: (text: string) => void,
): Promise<{ containers: string[]; unconfirmed: string[] }> {
  for (const startMs = monotonicMs(); ; await sleep(POLL_MS)) {
    // A response can take seconds, and shows the backends at the time of its request.
    const waitedMs = monotonicMs() - startMs;
    const found = await client.ask(servicesApi.replacements, { body: { containers: [...containers] } });
    const lacking = found.unserved.find(({ name }) => keepsServing(name));
    if (lacking === undefined) return found;

    const subject = `"${lacking.name}" in network "${lacking.network}"`;
    if (waitedMs >= REPLACEMENT_MS[lacking.hasOthers ? 'known' : 'unknown']) {
      throw new OverlaydError(
        LAST_BACKEND,
        `${subject} has no other serving backend, so nothing was drained`,
        {
          hint: 'Start another backend, and wait until it is healthy.',
        },
      );
    }
    report(`waiting for another serving backend of ${subject}`);
  }
}

function withoutRepeats(report: DrainOptions['onProgress']): (text: string) => void {
  let last = '';
  return (text) => {
    if (text !== last) report?.(text);
    last = text;
  };
}

function connectionsText(count: number): string {
  return `${count} ${count === 1 ? 'connection' : 'connections'}`;
}
