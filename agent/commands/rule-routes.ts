/** The API routes of `overlayd policy show`, `apply` and `rm`. */
import { route } from '../platform/api/route.ts';
import type { Route } from '../platform/api/route.ts';
import { rulesApi } from '../inspect/flows/api.ts';
import { flagOf } from '../inspect/flows/feature.ts';
import type { RuleCommands } from './rule-commands.ts';

export function ruleRoutes(commands: RuleCommands): Route[] {
  return [
    route(rulesApi.show, ({ parameters: { name = '' }, query }) =>
      commands.show(name, flagOf(query, 'previous')),
    ),
    route(rulesApi.apply, ({ parameters: { name = '' }, body }) => commands.apply(name, body)),
    route(rulesApi.remove, ({ parameters: { name = '' }, query }) =>
      commands.remove(name, flagOf(query, 'dryRun'), query['project']),
    ),
  ];
}
