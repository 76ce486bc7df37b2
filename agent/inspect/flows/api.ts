/** The API routes behind `overlayd flows` and `overlayd policy`. Most query the other hosts. */
import { defineRoute, named } from '../../platform/api/route.ts';
import {
  flowListingSchema,
  flowSchema,
  policyListingSchema,
  ruleSetSchema,
  rulesChangeSchema,
  rulesRequestSchema,
  suggestionSchema,
} from './schemas.ts';

named('Flow', flowSchema);
named('FlowListing', flowListingSchema);
named('PolicyListing', policyListingSchema);
named('PolicySuggestion', suggestionSchema);
named('StoredRules', ruleSetSchema);
named('StoredRulesChange', rulesChangeSchema);
const network = 'Only this network, by name or ID';
const since = 'Only flows that were last seen within this time, such as 30m or 24h';

export const flowsApi = {
  flows: defineRoute({
    method: 'GET',
    path: '/v1/cluster/flows',
    summary: 'List the flows that all hosts have logged, with their policy verdicts',
    response: flowListingSchema,
    query: {
      network,
      name: 'Only flows from or to this container, service, class or address',
      denied: 'true: only flows that were denied, or that passed only because the mode is audit',
      since,
    },
  }),
  policies: defineRoute({
    method: 'GET',
    path: '/v1/cluster/policies',
    summary: 'List the containers of all hosts with their policy names, rules and state',
    response: policyListingSchema,
    query: { network },
  }),
  suggestion: defineRoute({
    method: 'GET',
    path: '/v1/cluster/policies/suggestion',
    summary: 'Derive the rules that would allow the logged flows of a network. It changes nothing',
    response: suggestionSchema,
    query: {
      network: 'The network, by name or ID',
      since,
      out: 'true: also derive egress rules',
      all: 'true: also derive the rules that were declined',
    },
  }),
};

const stored = { path: '/v1/networks/:name/rules', parameters: { name: 'Name or ID of the network' } };

export const rulesApi = {
  show: defineRoute({
    ...stored,
    method: 'GET',
    summary: 'Get the rules that are stored with a network',
    response: ruleSetSchema,
    query: { previous: 'true: the last different rules that this host has had' },
  }),
  apply: defineRoute({
    ...stored,
    method: 'POST',
    summary: 'Replace the rules that are stored with a network, on all hosts',
    response: rulesChangeSchema,
    body: named('StoredRulesRequest', rulesRequestSchema),
  }),
  remove: defineRoute({
    ...stored,
    method: 'DELETE',
    summary: 'Remove the rules that are stored with a network, on all hosts',
    response: rulesChangeSchema,
    query: { dryRun: 'true: change nothing', project: 'Remove only the entries PROJECT/…' },
  }),
};
