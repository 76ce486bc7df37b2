/** Reads `deploy.update_config` and the other settings that pace the update of a service. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { PlacedService } from '../../compose/placement.ts';
import type { ComposeService } from '../../compose/project.ts';
import { groupedBy, quotedNames } from '../../compose/service-groups.ts';

/** The default of Swarm. A container without a health check can show a fault only by exiting. */
const MONITOR_MS = 5_000;
const UNIT_MS: Readonly<Record<string, number>> = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 };
const OBEYED_KEYS = ['order', 'parallelism', 'delay', 'monitor'];
const ORDERS = ['start-first', 'stop-first'];

export interface UpdateSettings {
  /** How many containers of one host are replaced at once. */
  readonly parallelism: number;
  /** The pause between two such groups, and between two hosts. */
  readonly delayMs: number;
  /** How long a new container must have run before it counts as sound. */
  readonly monitorMs: number;
  readonly graceMs: number;
}

export function updateSettings(definition: ComposeService, hasHealthCheck: boolean): UpdateSettings {
  const { parallelism = 1, delay, monitor } = definition.deploy.update_config ?? {};
  const grace = definition['stop_grace_period'];
  return {
    parallelism: parallelism === 0 ? Infinity : parallelism,
    delayMs: durationMs(delay),
    monitorMs: monitor === undefined && !hasHealthCheck ? MONITOR_MS : durationMs(monitor),
    graceMs: typeof grace === 'string' ? durationMs(grace) : 0,
  };
}

/** Compose prints a duration as in "1m30.5s". */
function durationMs(text = ''): number {
  const parts = text.matchAll(/([\d.]+)([^\d.]+)/g);
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * (UNIT_MS[unit!] ?? 0), 0);
}

/** Returns a warning for the keys that have no effect. Throws OverlaydError for an unknown order. */
export function checkUpdateSettings(services: readonly PlacedService[]): string[] {
  for (const { name, definition } of services) {
    const { order = 'stop-first' } = definition.deploy.update_config ?? {};
    if (ORDERS.includes(order)) continue;
    throw new OverlaydError('OVL_USAGE', printable(`service "${name}" has the unknown order "${order}"`), {
      hint: `Write ${ORDERS.join(' or ')} in its update_config.`,
      exitCode: 2,
    });
  }

  const ignored = groupedBy(services, ({ definition }) =>
    Object.entries(definition.deploy.update_config ?? {})
      .filter(([key]) => !OBEYED_KEYS.includes(key) && !key.startsWith('x-'))
      .filter(([key, value]) => key !== 'failure_action' || value !== 'pause')
      .map(([key]) => key),
  );
  return Array.from(
    ignored,
    ([key, users]) =>
      `update_config.${key} of ${quotedNames(users)} has no effect, because the first bad container stops a deployment. Remove it.`,
  );
}
