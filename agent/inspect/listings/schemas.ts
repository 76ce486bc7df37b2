/** The JSON of the cluster-wide listings, as used in the admin API and between hosts. */
import { z } from 'zod';
import { fdbEntrySchema } from '../../overlay/networks/schemas.ts';
import { closedRangeSchema, portRangesSchema } from '../../overlay/ports/api.ts';
import { MESH_PORTS_MAX } from '../../overlay/ports/mesh-ports.ts';
import { serviceSchema } from '../../overlay/services/schemas.ts';

export const gapSchema = z.object({
  network: z.string().optional().describe('Absent if the gap affects all networks'),
  reason: z.string().describe('not-ready, host-down, no-answer or too-many'),
  message: z.string().describe('What is not listed, why, and where to look'),
});

const missing = z.array(gapSchema).describe('Empty if the list is complete');

export const containerListingSchema = z.object({ rows: z.array(fdbEntrySchema), missing });
export const serviceListingSchema = z.object({ rows: z.array(serviceSchema), missing });

/** A part of a listing that is missing. */
export type Gap = z.infer<typeof gapSchema>;

export interface Row {
  readonly network: string;
}

export interface Listing<R> {
  readonly rows: readonly R[];
  readonly missing: readonly Gap[];
}

export const NETWORKS_PER_REQUEST = 256;
export const NAMES_MAX = 128;

export const filterSchema = z.object({
  /** Selects the rows that have one of these names or addresses. An empty list selects all rows. */
  names: z.array(z.string().max(255)).max(NAMES_MAX),
  host: z.string().max(255).optional(),
  /** Selects the containers of these Compose projects. */
  projects: z.array(z.string()).readonly().optional(),
});

export const requestSchema = filterSchema.extend({
  subject: z.enum(['containers', 'services']),
  vnis: z.array(z.int()).max(NETWORKS_PER_REQUEST),
});

/**
 * The responding host omits the networks that it is not attached to, and the networks that do not fit the
 * response.
 */
export const responseSchema = z.array(
  z.object({ vni: z.int(), rows: z.array(z.unknown()), omitted: z.int().nonnegative() }),
);

export const checkRequestSchema = z.object({
  subject: z.literal('mesh-ports'),
  ports: portRangesSchema,
  /** The asker's digest of the services for which the ports are published. */
  publication: z.string().max(64).optional(),
});
export const closedPortsSchema = z.object({
  closed: z.array(closedRangeSchema).max(MESH_PORTS_MAX),
  /** Whether the host has applied the request's `publication`. Until 0.10.0: a host of 0.8.0 omits it. */
  isApplied: z.boolean().optional(),
});

export type CheckRequest = Omit<z.infer<typeof checkRequestSchema>, 'subject'>;
export type ClosedPorts = z.infer<typeof closedPortsSchema>;
export type Filter = z.infer<typeof filterSchema>;
export type ListingRequest = z.infer<typeof requestSchema>;
export type ListingResponse = z.infer<typeof responseSchema>;
