/** Asks the routes of the admin API from within the daemon, so that the page tells what the commands tell. */
import { setImmediate as turn } from 'node:timers/promises';
import type { Route, RouteSpec } from '../api/route.ts';

export type Ask = <Answer>(spec: RouteSpec<Answer>) => Promise<Answer>;

export function askRoutes(routes: readonly Route[]): Ask {
  const bySpec = new Map(routes.map((route) => [route.spec, route]));
  return async <Answer>(spec: RouteSpec<Answer>) => {
    // Of a large cluster each answer takes a while: what else the daemon has to do comes in between.
    await turn();
    return (await bySpec.get(spec)?.handle({ parameters: {}, query: {}, body: undefined })) as Answer;
  };
}
