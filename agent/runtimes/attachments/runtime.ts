/**
 * The part of the attachments that is opened before the endpoint store, to correct the endpoints of the
 * earlier run.
 */
import type { EndpointPolicy } from '../../../proto/policy/declared.ts';
import { ENDPOINT_NAME_MAX_BYTES } from '../../../proto/state/values/endpoint.ts';
import type { Workload } from '../../overlay/endpoints/endpoint.ts';
import type { EndpointJournal } from '../../overlay/endpoints/endpoint-journal.ts';
import type { Runtime } from '../../overlay/endpoints/feature.ts';
import { preferenceOf } from '../../overlay/endpoints/service-role.ts';
import { hasAddedAddress } from './container-interface.ts';
import { Namespaces, isUnusable, namespaceIdentity } from './namespaces.ts';
import { AttachmentRecords } from './records.ts';
import type { AttachmentRecord } from './records.ts';

/**
 * The runtime of all these endpoints in the store. Their records name the container runtime that asked for
 * them.
 */
export const RUNTIME = 'attachments';

export interface AttachmentsRuntime extends Runtime {
  readonly records: AttachmentRecords;
  readonly namespaces: Namespaces;
  close(): void;
}

/** Throws OverlaydError. */
export function openAttachmentsRuntime(journal: EndpointJournal): AttachmentsRuntime {
  const records = new AttachmentRecords(journal.journal);
  journal.amend(RUNTIME, (endpoint) => {
    // After a reboot, a path such as /proc/PID/ns/net can lead to an unrelated namespace.
    if (records.isOfOtherBoot) return { ...endpoint, netns: undefined, workload: undefined };
    // The record decides, because it is the commit point.
    const record = records.get(endpoint.id);
    const policy = journal.journal.isDamaged ? withoutCompiledRules(endpoint.policy) : endpoint.policy;
    if (record !== undefined)
      return {
        ...endpoint,
        workload: workloadOf(record),
        policy: withNames(policy, record),
        hasLostRecord: undefined,
      };
    const hasLostRecord = endpoint.hasLostRecord === true || records.isDamaged;
    return hasLostRecord ? { ...endpoint, policy, hasLostRecord } : { ...endpoint, workload: undefined };
  });
  const namespaces = new Namespaces();
  return {
    name: RUNTIME,
    isNetAdmin: async (endpoint) =>
      endpoint.netns !== undefined &&
      namespaces.with(endpoint.netns, (interfaces) => hasAddedAddress(interfaces, endpoint)),
    hasNamespace: ({ netns, netnsIdentity }) =>
      namespaces
        .with(netns, (interfaces) =>
          [undefined, namespaceIdentity(netns, interfaces)].includes(netnsIdentity),
        )
        .catch((error: unknown) => !isUnusable(error)),
    records,
    namespaces,
    close: () => namespaces.close(),
  };
}

/** The rules of a pod change, so the row before a damaged one may allow too much. */
function withoutCompiledRules(policy: EndpointPolicy | undefined): EndpointPolicy | undefined {
  return policy?.compiled === undefined
    ? policy
    : { names: policy.names, pending: 'the stored rules cannot be read' };
}

/** An attachment's name and service are also its policy names. */
export function withNames(
  policy: Partial<EndpointPolicy> | undefined,
  { name, service }: Pick<AttachmentRecord, 'name' | 'service'>,
): EndpointPolicy {
  return { ...policy, names: { ...policy?.names, container: name, service } };
}

export function workloadOf(record: AttachmentRecord): Workload {
  const { name, aliases, service, prefer, wantsVip, health, project, container, netns } = record;
  const pid = /^\/proc\/(\d+)\/ns\/net$/.exec(netns)?.[1];
  // The endpoint record cuts a long name, but not an alias.
  const longName = Buffer.byteLength(name) > ENDPOINT_NAME_MAX_BYTES ? [name] : [];
  return {
    name,
    aliases: [...(service === undefined ? [] : [service]), ...aliases, ...longName],
    role: {
      health,
      isLabelled: service !== undefined,
      isRoundRobin: false,
      ...preferenceOf(prefer),
      ...(wantsVip && { wantsVip }),
    },
    ...(project !== undefined && { project }),
    container: {
      id: container,
      ...(pid !== undefined && { pid: Number(pid) }),
      hasOtherNetworks: false,
      resolverGeneration: 0,
    },
  };
}
