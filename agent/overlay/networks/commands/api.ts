/** The admin API's routes for networks and for the forwarding table. */
import { z } from 'zod';
import { NETWORKS_MAX } from '../../../../proto/networks/registry.ts';
import { defineRoute, named, route } from '../../../platform/api/route.ts';
import { sortBy } from '../../../platform/base/sort-by.ts';
import type { Route } from '../../../platform/api/route.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import {
  networkAttachSchema,
  networkCreateSchema,
  networkDetachSchema,
} from '../../../platform/config/schema.ts';
import type { NetworkSpec } from '../interface.ts';
import { networkNotFound } from '../not-found.ts';
import { specOf } from '../network-spec.ts';
import { networkUpdateSchema } from '../options.ts';
import type { NetworkUpdate } from '../options.ts';
import {
  fdbEntrySchema,
  networkDetailSchema,
  networkRemovalSchema,
  networkSummarySchema,
} from '../schemas.ts';
import type { FdbEntry, NetworkDetail, NetworkRemoval, NetworkSummary } from '../schemas.ts';

named('NetworkSummary', networkSummarySchema);
named('NetworkDetail', networkDetailSchema);
named('NetworkRemoval', networkRemovalSchema);
named('FdbEntry', fdbEntrySchema);
const parameters = { name: 'Name or ID of the network' };

export const networksApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/networks',
    summary: 'Networks',
    response: z.array(networkSummarySchema),
  }),
  show: defineRoute({
    method: 'GET',
    path: '/v1/networks/:name',
    summary: 'Get one network',
    response: networkDetailSchema,
    parameters,
  }),
  create: defineRoute({
    method: 'POST',
    path: '/v1/networks',
    summary:
      'Create a network on all hosts. overlayd chooses missing values. If a matching network exists, it is returned',
    response: networkDetailSchema,
    body: named('NetworkCreate', networkCreateSchema),
  }),
  arrival: defineRoute({
    method: 'GET',
    path: '/v1/networks/:name/arrival',
    summary: 'Wait for up to 5 s until the other live hosts can start containers on a new network',
    response: named(
      'NetworkArrival',
      z.object({
        unconfirmed: z.array(z.string()).describe('The live hosts that have not confirmed that in time'),
        warnings: z.array(z.string()),
      }),
    ),
    parameters,
  }),
  update: defineRoute({
    method: 'POST',
    path: '/v1/networks/:name/update',
    summary: 'Change options of a network on all hosts. Options that are missing keep their value',
    response: networkDetailSchema,
    parameters,
    body: named('NetworkUpdate', networkUpdateSchema),
  }),
  updateSeveral: defineRoute({
    method: 'POST',
    path: '/v1/network-updates',
    summary: 'Give several networks the same update. If one network refuses it, none is changed',
    response: z.array(networkDetailSchema),
    body: named(
      'NetworksUpdate',
      z.strictObject({
        networks: z.array(z.string()).min(1).max(NETWORKS_MAX).describe('Names or IDs of the networks'),
        update: networkUpdateSchema,
      }),
    ),
  }),
  remove: defineRoute({
    method: 'DELETE',
    path: '/v1/networks/:name',
    summary:
      'Remove a network from all hosts. Refused while endpoints use it, unless force=true, which disconnects them',
    response: networkRemovalSchema,
    parameters,
    query: { force: 'true: remove the network even if endpoints use it, and disconnect them' },
  }),
  attach: defineRoute({
    method: 'POST',
    path: '/v1/networks/:name/attach',
    summary: 'Create a TAP for a network on this host, as the parent of macvlan interfaces',
    response: networkDetailSchema,
    parameters,
    body: named('NetworkAttach', networkAttachSchema),
  }),
  detach: defineRoute({
    method: 'POST',
    path: '/v1/networks/:name/detach',
    summary: "Remove a network's TAP from this host. Refused while containers use it, unless force=true",
    response: networkDetailSchema,
    parameters,
    body: named('NetworkDetach', networkDetachSchema),
  }),
  fdb: defineRoute({
    method: 'GET',
    path: '/v1/fdb',
    summary: 'Forwarding table: which host has which MAC',
    response: z.array(fdbEntrySchema),
    query: { network: 'Only this network, by name or ID' },
  }),
};

export interface NetworkCommands {
  list(): readonly NetworkSummary[];
  find(nameOrId: string): NetworkDetail | undefined;
  /** Adds the warnings and the exact numbers of endpoints, which take time to find. */
  examine(network: NetworkDetail): Promise<NetworkDetail>;
  /** All commands throw OverlaydError if the definition is invalid or the network is in use. */
  create(spec: NetworkSpec, allowOut?: readonly string[]): Promise<NetworkDetail>;
  /** Resolves to the live hosts that have not received a new network in time. */
  awaitArrival(nameOrId: string): Promise<string[]>;
  update(namesOrIds: readonly string[], update: NetworkUpdate): Promise<NetworkDetail[]>;
  remove(nameOrId: string, force: boolean): Promise<NetworkRemoval>;
  /** Creates a TAP for the whole network on this host. Without `tap`, its name is derived from the VNI. */
  attach(nameOrId: string, tap: string | undefined): Promise<NetworkDetail>;
  detach(nameOrId: string, force: boolean): Promise<NetworkDetail>;
}

export function networkRoutes(networks: NetworkCommands): Route[] {
  return [
    route(networksApi.list, () =>
      sortBy(
        networks.list(),
        ({ name }) => name,
        ({ id = '' }) => id,
      ),
    ),
    route(networksApi.show, ({ parameters: { name = '' } }) =>
      networks.examine(knownNetwork(networks, name)),
    ),
    route(networksApi.create, ({ body: { allowOut, ...body } }) => networks.create(specOf(body), allowOut)),
    route(networksApi.arrival, async ({ parameters: { name = '' } }) => {
      const unconfirmed = await networks.awaitArrival(expandId(networks, name));
      const warning = `${listedHosts(unconfirmed)} did not confirm network "${name}" in time, so a container may not start on it there yet.`;
      return { unconfirmed, warnings: unconfirmed.length === 0 ? [] : [warning] };
    }),
    route(networksApi.update, async ({ parameters: { name = '' }, body }) => {
      const [network] = await networks.update([expandId(networks, name)], body);
      return network!;
    }),
    route(networksApi.updateSeveral, ({ body }) =>
      networks.update(
        body.networks.map((name) => expandId(networks, name)),
        body.update,
      ),
    ),
    route(networksApi.remove, ({ parameters: { name = '' }, query: { force } }) =>
      networks.remove(expandId(networks, name), isTrue('force', force)),
    ),
    route(networksApi.attach, ({ parameters: { name = '' }, body }) =>
      networks.attach(expandId(networks, name), body.tap),
    ),
    route(networksApi.detach, ({ parameters: { name = '' }, body }) =>
      networks.detach(expandId(networks, name), body.force ?? false),
    ),
  ];
}

/** A shorter text is more likely a mistyped name than the prefix of an ID. */
const SHORT_ID_MIN = 4;

/**
 * Expands a prefix of an ID, and returns any other text unchanged. Throws OverlaydError if the prefix is
 * ambiguous.
 */
function expandId(networks: Pick<NetworkCommands, 'list'>, text: string): string {
  const known = networks.list();
  if (text.length < SHORT_ID_MIN || known.some(({ name }) => name === text)) return text;
  const found = known.filter(({ id }) => id?.startsWith(text.toLowerCase()));
  if (found.length < 2) return found[0]?.id ?? text;
  throw new OverlaydError(
    'OVL_NETWORK_AMBIGUOUS',
    `the IDs of ${found.length} networks begin with "${text}"`,
    {
      hint: `Use a longer prefix: ${found.map(({ id, name }) => `${id} is ${name}`).join(', ')}.`,
      exitCode: 2,
    },
  );
}

/** `nameOf` resolves a network's name or id. Throws OverlaydError. */
export function fdbRoutes(
  /** Lists the entries of the network with this name, or of all networks. */
  fdb: { entries(network?: string): readonly FdbEntry[] },
  nameOf: (nameOrId: string) => string,
): Route[] {
  return [
    route(networksApi.fdb, ({ query: { network } }) =>
      sortBy(
        fdb.entries(network === undefined ? undefined : nameOf(network)),
        (entry) => entry.network,
        (entry) => entry.mac,
      ),
    ),
  ];
}

/** Finds a network by name or ID. Otherwise throws an OverlaydError that lists the existing networks. */
export function knownNetwork(
  networks: Pick<NetworkCommands, 'list' | 'find'>,
  nameOrId: string,
): NetworkDetail {
  const network = networks.find(expandId(networks, nameOrId));
  if (network !== undefined) return network;
  throw networkNotFound(
    nameOrId,
    networks.list().map(({ name }) => name),
  );
}

export function withWarnings(network: NetworkDetail, more: readonly string[]): NetworkDetail {
  if (more.length === 0) return network;

  const { warnings = [] } = network;
  return { ...network, warnings: [...warnings, ...more] };
}

function isTrue(name: string, text: string | undefined): boolean {
  if (text === undefined || text === 'false') return false;
  if (text === 'true') return true;
  throw new OverlaydError('OVL_BAD_REQUEST', `${name} must be true or false, not ${JSON.stringify(text)}`, {
    exitCode: 2,
  });
}
