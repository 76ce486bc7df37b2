/**
 * Calls the admin API's route handlers inside the daemon, so that the status page shows the same data as the
 * CLI.
 */
import { setImmediate as turn } from 'node:timers/promises';
import type { Route, RouteSpec } from '../../platform/api/route.ts';

export type Ask = <Answer>(spec: RouteSpec<Answer>, parameters?: Record<string, string>) => Promise<Answer>;

export function askRoutes(routes: readonly Route[]): Ask {
  const bySpec = new Map(routes.map((route) => [route.spec, route]));
  return async <Answer>(spec: RouteSpec<Answer>, parameters = {}) => {
    // In a large cluster each handler takes a while, so yield to the event loop between calls.
    await turn();
    return (await bySpec.get(spec)?.handle({ parameters, query: {}, body: undefined })) as Answer;
  };
}
