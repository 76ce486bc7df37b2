/**
 * Digests of the facts that decide which traffic may pass. The old run names those on which its frozen tables
 * rest, and the new run ends these tables as soon as it knows another value for one of them.
 */
import type { ClusterLayer } from '../layers/cluster.ts';
import type { OverlayLayer } from '../layers/overlay.ts';
import { digestOf } from './messages.ts';

/** Digests by subject. */
export type Protections = ReadonlyMap<string, string>;

const digests = new WeakMap<object, string>();

/** A host may have thousands of rules, and compares them many times a second. They are never modified. */
function cachedDigest(rules: object): string {
  const digest = digests.get(rules) ?? digestOf(rules);
  digests.set(rules, digest);
  return digest;
}

export function clusterProtections({ state }: Pick<ClusterLayer, 'state'>): Protections {
  const revocations = state.revocations
    .list()
    .map(({ action, keyHex, stamp }) => `${action} ${keyHex} ${stamp}`);
  const trusted = Array.from(state.identities.listed ?? [], ([name, { keyHex }]) => `${name} ${keyHex}`);
  return new Map([
    ['the revocations', digestOf(revocations.sort())],
    ['the list of identities', digestOf(trusted.sort())],
  ]);
}

export function allProtections(layers: OverlayLayer): Protections {
  const protections = new Map(clusterProtections(layers));

  for (const { id, name, encrypted, internal, labels } of layers.networks.open.definitions.all()) {
    const rules = cachedDigest(layers.rules.get(name)?.entries ?? []);
    protections.set(`the network ${name} (${id})`, digestOf({ encrypted, internal, labels, rules }));
  }

  const hasPolicy = layers.policyNetworks.withMode().length > 0;
  for (const { id, policy } of hasPolicy ? layers.endpoints.list() : [])
    if (policy !== undefined) protections.set(`the rules of the endpoint ${id}`, cachedDigest(policy));

  return protections;
}

/** A subject that only one side has is no change: it is new, removed, or not known yet. */
export function changedSubject(before: Protections, now: Protections): string | undefined {
  for (const [subject, digest] of now) if ((before.get(subject) ?? digest) !== digest) return subject;
  return undefined;
}
