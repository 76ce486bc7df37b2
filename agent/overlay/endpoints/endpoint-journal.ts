/**
 * Stores the endpoints of all runtimes with their workloads, as `endpoint` rows of a journal. Adapters keep
 * their own records in rows of other kinds. The file is named after Docker, whose driver was its first user.
 */
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { CompiledRules } from '../../../proto/policy/declared.ts';
import { Journal } from '../../platform/store/journal.ts';
import { roleSchema, textsSchema as texts } from '../networks/description-schemas.ts';
import { digestSchema } from './description.ts';
import { tapOf } from './endpoint.ts';
import type { Endpoint, Workload } from './endpoint.ts';

export const DOCKER_FILE = 'docker.jsonl';

const portSchema = z.object({
  protocol: z.enum(['tcp', 'udp', 'sctp']),
  hostIp: z.string().optional(),
  hostPort: z.number(),
  port: z.number(),
  isHeld: z.boolean().optional(),
});

const workloadSchema = z.object({
  name: z.string(),
  aliases: texts.exactOptional(),
  role: roleSchema.exactOptional(),
  project: z.string().exactOptional(),
  container: z
    .object({
      id: z.string(),
      pid: z.number().exactOptional(),
      hasOtherNetworks: z.boolean(),
      resolverGeneration: z.number(),
    })
    .exactOptional(),
});

/** The data path checks each rule, and closes the port if one is invalid. */
const ruleSchema = z.looseObject({ id: z.number(), peer: z.looseObject({}) });
const rulesSchema = z.union([z.literal('open'), z.array(ruleSchema)]);
const compiledSchema = z.looseObject({
  ingress: rulesSchema,
  egress: rulesSchema,
  running: ruleSchema.optional(),
  descriptions: texts,
});

/** A policy that cannot be read closes the port. */
const policySchema = z
  .object({
    names: z.object({
      container: z.string().optional(),
      compose: z.string().optional(),
      project: z.string().optional(),
      service: z.string().optional(),
      pod: texts.optional(),
    }),
    pending: z.string().optional(),
    allow: z.string().optional(),
    allowOut: z.string().optional(),
    groups: z.string().optional(),
    isEgressOfImage: z.boolean().optional(),
    compiled: z.custom<CompiledRules>((value) => compiledSchema.safeParse(value).success).optional(),
  })
  .catch({ names: {}, pending: 'the stored rules cannot be read' });

/** The fields are described in endpoint.ts. Some of them have older names here, which `rowOf` shows. */
const rowSchema = z.object({
  id: z.string(),
  /** Absent for Docker. */
  runtime: z.string().optional(),
  network: z.string(),
  overlay: z.string(),
  /** Absent if the endpoint shares the network's TAP. */
  ifName: z.string().optional(),
  hasVeth: z.boolean().optional(),
  prefix: z.string().optional(),
  wantedName: z.string().optional(),
  interfaceName: z.string().optional(),
  mac: z.string(),
  ips: texts,
  claimed: texts,
  floating: texts.optional(),
  sandbox: z.string().optional(),
  netnsIdentity: z.string().optional(),
  isRecreating: z.boolean().optional(),
  hasLostRecord: z.boolean().optional(),
  isLeft: z.boolean().optional(),
  hasGatewayDns: z.boolean().optional(),
  servicesVni: z.number().optional(),
  wantedPorts: z.string().optional(),
  published: z.array(portSchema).readonly().optional(),
  publishedFamily: z.union([z.literal(4), z.literal(6)]).optional(),
  isMeshOnly: z.boolean().optional(),
  workload: workloadSchema.optional(),
  isDrained: z.boolean().optional(),
  /** Labels may contain secrets, so only their digest is stored. */
  description: z.object({ digest: digestSchema }).optional().catch(undefined),
  policy: policySchema.optional(),
  sinceMs: z.number(),
});
type Row = z.infer<typeof rowSchema>;

export class EndpointJournal {
  readonly journal: Journal;
  /** The endpoints of the earlier run. */
  restored: readonly Endpoint[];
  /** The number of rows that are not valid endpoints. */
  readonly invalidCount: number;
  readonly path: string;

  /** Throws OverlaydError. */
  constructor(stateDir: string) {
    this.path = join(stateDir, DOCKER_FILE);
    this.journal = new Journal(this.path, 'the endpoints of this host');
    const rows = [...this.journal.entries()].filter(([kind]) => kind === 'endpoint');
    this.restored = rows.flatMap(([, , value]) => rowSchema.safeParse(value).data ?? []).map(endpointOf);
    this.invalidCount = rows.length - this.restored.length;
  }

  /**
   * Lets an adapter correct its endpoints of the earlier run, before they are announced. `change` returns
   * undefined to drop one. Throws OverlaydError.
   */
  amend(runtime: string, change: (endpoint: Endpoint) => Endpoint | undefined): void {
    this.restored = this.restored.flatMap((before) => {
      const after = before.runtime === runtime ? change(before) : before;
      if (after === undefined) this.delete(before);
      else if (after !== before) this.put(after, before);
      return after ?? [];
    });
  }

  /** Writes nothing if the stored fields are the same as in `before`. Throws OverlaydError. */
  put(endpoint: Endpoint, before?: Endpoint): void {
    const [row, old] = [rowOf(endpoint), before && rowOf(before)];
    if (isDeepStrictEqual(row, old)) return;
    const { workload, description, policy, floating } = row;
    const isSameLink = isDeepStrictEqual(row, { ...old, workload, description, policy, floating });
    this.#write(endpoint, isSameLink, row);
  }

  /** Throws OverlaydError. */
  delete(endpoint: Endpoint): void {
    this.#write(endpoint, false, null);
  }

  close(): void {
    this.journal.close();
  }

  /**
   * A container runtime reports workloads, changed rules and macvlan containers again after a restart, and a
   * container claims a floating address again by using it. So a full or slow disk must not keep these changes
   * from taking effect. Nothing reports a machine again, and it may outlive a power failure of this host, so
   * its row is synced.
   */
  #write({ id, runtime, link }: Endpoint, isSameLink: boolean, row: Row | null): void {
    const isReportedAgain = runtime !== 'manual' && (isSameLink || link === 'shared');
    if (isReportedAgain) return this.journal.putLater('endpoint', id, row);

    if (row === null) this.journal.delete('endpoint', id);
    else this.journal.put('endpoint', id, row);
    if (link === 'shared') this.journal.sync();
  }
}

function rowOf(endpoint: Endpoint): Row {
  const { id, runtime, mac, ips, claimed = [], floating, servicesVni, sinceMs } = endpoint;
  const { wantedPorts, published, publishedFamily, isMeshOnly } = endpoint;
  return {
    id,
    runtime: runtime === 'docker' ? undefined : runtime,
    network: endpoint.runtimeNetwork ?? '',
    overlay: endpoint.network,
    ifName: tapOf(endpoint),
    hasVeth: endpoint.hasVeth,
    prefix: endpoint.interfacePrefix,
    wantedName: endpoint.wantedName,
    interfaceName: endpoint.interfaceName,
    sandbox: endpoint.netns,
    netnsIdentity: endpoint.netnsIdentity,
    isRecreating: endpoint.isRecreating,
    hasLostRecord: endpoint.hasLostRecord,
    isLeft: endpoint.isDetached,
    hasGatewayDns: endpoint.hasGatewayDns,
    mac,
    ips,
    claimed,
    floating,
    servicesVni,
    wantedPorts,
    published,
    publishedFamily,
    isMeshOnly,
    workload: storedWorkload(endpoint),
    isDrained: endpoint.isDrained,
    description: endpoint.description && { digest: endpoint.description.digest },
    policy: endpoint.policy,
    sinceMs,
  };
}

/** Docker's watcher derives a container's details from its copy of Docker's responses. */
function storedWorkload({ runtime, workload }: Endpoint): Workload | undefined {
  if (workload === undefined || runtime !== 'docker') return workload;
  const { container: _, ...announced } = workload;
  return announced;
}

function endpointOf({ runtime, network, overlay, ifName, prefix, sandbox, isLeft, ...same }: Row): Endpoint {
  return {
    ...same,
    runtime: runtime ?? 'docker',
    network: overlay,
    runtimeNetwork: network || undefined,
    link: ifName === undefined ? 'shared' : { tap: ifName },
    interfacePrefix: prefix,
    netns: sandbox,
    isDetached: isLeft,
    isRestored: true,
  };
}
