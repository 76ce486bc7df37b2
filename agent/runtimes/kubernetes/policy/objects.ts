/**
 * Reduces the API server's Pods, Namespaces, Services and EndpointSlices to the fields that NetworkPolicy and
 * Service aliases need. Every node keeps all of them in memory. A schema gives null for an object that plays
 * no part.
 */
import { z } from 'zod';
import { canonicalIp } from '../../../platform/config/address.ts';
import { addressFor } from './blocks.ts';
import type { Address } from './blocks.ts';
import type { Labels } from './selector.ts';
import { ourKeys } from '../../../overlay/endpoints/label-keys.ts';

export type Protocol = 'tcp' | 'udp' | 'sctp';

export interface NamedPort {
  readonly name: string;
  readonly protocol: Protocol;
  readonly port: number;
}

export interface Pod {
  /** The pod's policy name (`podId`). */
  readonly id: string;
  readonly namespace: string;
  readonly labels: Labels;
  readonly ports: readonly NamedPort[];
  /**
   * From the pod's status, which lags behind. They only identify the pod among the backends of Services, and
   * in IP blocks.
   */
  readonly addresses: readonly Address[];
  /** Undefined until the pod is scheduled. */
  readonly node: string | undefined;
  /** Whether the kubelet reports a running sandbox with an address. */
  readonly hasSandbox: boolean;
  /** A RuntimeClass can have its own CNI directory, and Multus lets a pod replace the pod network. */
  readonly mayChooseNetwork: boolean;
  /** The labels and annotations that are meant for overlayd, for example from a converted Compose file. */
  readonly ignoredKeys?: readonly string[];
}

export interface Namespace {
  readonly name: string;
  readonly labels: Labels;
}

export interface Service {
  readonly namespace: string;
  readonly name: string;
  readonly clusterIps: readonly Address[];
  /** The external IPs, and the addresses of the load balancer. */
  readonly externalIps: readonly Address[];
  /** Outside clients keep their addresses, because `externalTrafficPolicy` is `Local`. */
  readonly isLocal: boolean;
  readonly ports: readonly (NamedPort & { readonly nodePort: number | undefined })[];
}

export interface EndpointSlice {
  readonly namespace: string;
  readonly service: string;
  /** The target ports, under the names of the Service's ports. */
  readonly ports: readonly NamedPort[];
  readonly endpoints: readonly (Address & { readonly isReady: boolean })[];
}

const MIRROR_ANNOTATION = 'kubernetes.io/config.mirror';
const MULTUS_ANNOTATION = 'v1.multus-cni.io/default-network';
const SERVICE_LABEL = 'kubernetes.io/service-name';
const STATIC_UID_CHARS = 32;

/**
 * The policy name of a pod, which is its UID. The kubelet gives a static pod a hash as its UID, and the API
 * server shows that hash only in an annotation of the mirror pod. Anyone can write that annotation, so the
 * hash counts only together with the namespace.
 */
export function podId(namespace: string, uid: string): string {
  return /^[0-9a-f]+$/.test(uid) ? staticPodId(namespace, uid) : uid;
}

function staticPodId(namespace: string, hash: string): string {
  return `${namespace}:${hash.slice(0, STATIC_UID_CHARS)}`;
}

/** The policy name that all pods of a namespace share. */
export function namespaceId(namespace: string): string {
  return `namespace/${namespace}`;
}

/** The API server writes an empty list as null, or leaves it out. */
export function listOf<T>(item: z.ZodType<T>): z.ZodType<T[]> {
  return z
    .array(item)
    .nullish()
    .transform((items) => items ?? []);
}

export const portNumberSchema = z.int().min(1).max(65_535);
export const protocolSchema = z
  .enum(['TCP', 'UDP', 'SCTP'])
  .nullish()
  .transform((protocol) => (protocol ?? 'TCP').toLowerCase() as Protocol);

const labelsSchema = z
  .record(z.string(), z.string())
  .nullish()
  .transform((labels): Labels => labels ?? {});
const metadataSchema = z.object({ namespace: z.string(), name: z.string() });
const portSchema = z.object({ name: z.string().nullish(), protocol: protocolSchema });
const ipsSchema = listOf(z.object({ ip: z.string().nullish() }).transform(({ ip }) => ip));
const conditionsSchema = listOf(z.object({ type: z.string(), status: z.string().nullish() }));
const containersSchema = listOf(
  z.object({
    restartPolicy: z.string().nullish(),
    ports: listOf(portSchema.extend({ containerPort: z.int() })),
  }),
);

/**
 * Pods in the host's network are left out, and so are finished pods, whose addresses may belong to other pods
 * by now.
 */
export const podSchema = z
  .object({
    metadata: metadataSchema.extend({
      uid: z.string(),
      labels: labelsSchema,
      annotations: labelsSchema,
    }),
    spec: z.object({
      hostNetwork: z.boolean().nullish(),
      nodeName: z.string().optional(),
      runtimeClassName: z.string().nullish(),
      containers: containersSchema,
      initContainers: containersSchema,
    }),
    status: z
      .object({ phase: z.string().nullish(), podIPs: ipsSchema, conditions: conditionsSchema })
      .nullish(),
  })
  .transform(({ metadata: { namespace, uid, labels, annotations }, spec, status }): Pod | null => {
    if (spec.hostNetwork === true || status?.phase === 'Succeeded' || status?.phase === 'Failed') return null;
    const hash = annotations[MIRROR_ANNOTATION];
    const ignoredKeys = ourKeys({ ...labels, ...annotations }).filter((key) => !key.includes('/'));
    const sidecars = spec.initContainers.filter(({ restartPolicy }) => restartPolicy === 'Always');
    const addresses = addressesOf(status?.podIPs ?? []);
    const sandbox = status?.conditions.find(({ type }) => type === 'PodReadyToStartContainers');
    return {
      id: hash === undefined ? podId(namespace, uid) : staticPodId(namespace, hash),
      namespace,
      labels,
      ports: [...spec.containers, ...sidecars]
        .flatMap(({ ports }) => ports)
        .flatMap(({ name, protocol, containerPort: port }) => (name ? { name, protocol, port } : [])),
      addresses,
      node: spec.nodeName,
      hasSandbox: addresses.length > 0 && sandbox?.status !== 'False',
      mayChooseNetwork: Boolean(spec.runtimeClassName ?? annotations[MULTUS_ANNOTATION]),
      ...(ignoredKeys.length > 0 && { ignoredKeys }),
    };
  });

export const namespaceSchema = z
  .object({ metadata: z.object({ name: z.string(), labels: labelsSchema }) })
  .transform(({ metadata }): Namespace => metadata);

/** Services without a ClusterIP are left out, because kube-proxy does not handle them. */
export const serviceSchema = z
  .object({
    metadata: metadataSchema,
    spec: z.object({
      clusterIPs: listOf(z.string()),
      externalTrafficPolicy: z.string().nullish(),
      externalIPs: listOf(z.string()),
      ports: listOf(portSchema.extend({ port: portNumberSchema, nodePort: z.int().nullish() })),
    }),
    status: z.object({ loadBalancer: z.object({ ingress: ipsSchema }).nullish() }).nullish(),
  })
  .transform(({ metadata, spec, status }): Service | null => {
    const clusterIps = addressesOf(spec.clusterIPs);
    if (clusterIps.length === 0) return null;
    return {
      ...metadata,
      clusterIps,
      externalIps: addressesOf([...spec.externalIPs, ...(status?.loadBalancer?.ingress ?? [])]),
      isLocal: spec.externalTrafficPolicy === 'Local',
      ports: spec.ports.map(({ name, protocol, port, nodePort }) => ({
        name: name ?? '',
        protocol,
        port,
        nodePort: nodePort || undefined,
      })),
    };
  });

/**
 * Like kube-proxy, this reads only the first address of an endpoint, and takes an unknown readiness as ready.
 */
export const endpointSliceSchema = z
  .object({
    metadata: z.object({ namespace: z.string(), labels: labelsSchema }),
    ports: listOf(portSchema.extend({ port: z.int().nullish() })),
    endpoints: listOf(
      z.object({
        addresses: listOf(z.string()),
        conditions: z.object({ ready: z.boolean().nullish() }).nullish(),
      }),
    ),
  })
  .transform(({ metadata: { namespace, labels }, ports, endpoints }): EndpointSlice | null => {
    const service = labels[SERVICE_LABEL];
    if (!service) return null;
    return {
      namespace,
      service,
      ports: ports.flatMap(({ name, protocol, port }) => (port ? { name: name ?? '', protocol, port } : [])),
      endpoints: endpoints.flatMap(({ addresses, conditions }) =>
        addressesOf(addresses.slice(0, 1)).map((address) => ({
          ...address,
          isReady: conditions?.ready ?? true,
        })),
      ),
    };
  });

/** Leaves out what is not an IP address, such as `None` or a host name. */
function addressesOf(texts: readonly (string | null | undefined)[]): Address[] {
  return texts.flatMap((text) => canonicalIp(text ?? '') ?? []).map(addressFor);
}
