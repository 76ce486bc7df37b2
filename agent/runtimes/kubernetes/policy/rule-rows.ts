/** Turns one rule of a NetworkPolicy into rows, each with the address set of its peer. */
import { createHash } from 'node:crypto';
import type { PolicyRule, SetMember } from '../../../../proto/policy/rows.ts';
import { matcherOf } from './blocks.ts';
import type { Address, Block } from './blocks.ts';
import type { ClusterIndex } from './cluster-index.ts';
import { EVERYWHERE } from './network-policy.ts';
import type { PodPeer, NetworkPolicyRule, RulePort } from './network-policy.ts';
import { namespaceId } from './objects.ts';
import type { Pod, Protocol } from './objects.ts';

/** The content of an address set. Both lists are sorted. */
export interface SetContent {
  /** Policy names of pods. Their addresses come from gossip, which is quicker than the pods' status. */
  readonly pods: readonly string[];
  readonly members: readonly SetMember[];
}

export interface AddressSet {
  /** Depends on what the set is for and not on its content, so a pod that comes or goes changes no rule. */
  readonly key: string;
  readonly content: () => SetContent;
}

export interface Row extends Pick<PolicyRule, 'protocol' | 'ports' | 'isHairpin'> {
  readonly set: AddressSet;
  readonly description: string;
}

export const SET_KEY_PREFIX = 'k8s:';
const KEY_CHARS = 22;

/** `purpose` is any JSON value that identifies the set. */
export function addressSet(purpose: unknown, content: () => Partial<SetContent>): AddressSet {
  const hash = createHash('sha256').update(JSON.stringify(purpose)).digest('base64url');
  return {
    key: `${SET_KEY_PREFIX}${hash.slice(0, KEY_CHARS)}`,
    content() {
      const { pods = [], members = [] } = content();
      return {
        pods: pods.toSorted(),
        members: members.toSorted((a, b) => (a.prefix < b.prefix ? -1 : a.prefix > b.prefix ? 1 : 0)),
      };
    },
  };
}

/** A port name means the port of the receiving pod. */
export function ingressRows(index: ClusterIndex, rule: NetworkPolicyRule, pod: Pod): Row[] {
  const ports = rule.ports.flatMap(({ protocol, port }) =>
    typeof port === 'string'
      ? numbersOf(pod, protocol, port).map((number) => portFields(protocol, [number, number]))
      : portFields(protocol, port),
  );
  return combined(index, rule, ports, undefined);
}

/** Leaves out named ports. */
export function egressRows(index: ClusterIndex, rule: NetworkPolicyRule): Row[] {
  const ports = rule.ports.flatMap(({ protocol, port }) =>
    typeof port === 'string' ? [] : portFields(protocol, port),
  );
  // The packet core never sees the backend behind such a ClusterIP, so a block must not let it pass
  // (service-rows.ts).
  const leavingIps = allowsEverything(rule)
    ? undefined
    : () => [...index.backends.leaving].flatMap(({ clusterIps }) => clusterIps);
  return combined(index, rule, ports, leavingIps);
}

export function namedEgressRows(index: ClusterIndex, rule: NetworkPolicyRule): Row[] {
  return rule.ports.flatMap(({ protocol, port }) =>
    typeof port === 'string' ? namedPortRows(index, rule, protocol, port) : [],
  );
}

export function allowsEverything({ blocks, ports }: NetworkPolicyRule): boolean {
  return isEverywhere(blocks) && ports.length === 0;
}

function isEverywhere(blocks: readonly Block[]): boolean {
  return EVERYWHERE.every(({ cidr }) =>
    blocks.some((each) => each.cidr === cidr && each.except.length === 0),
  );
}

/** Whether a port of a rule covers this port of the receiving end. Only pods have named ports. */
export function covers(
  { protocol, port }: RulePort,
  target: { readonly protocol: Protocol; readonly port: number; readonly pod: Pod | undefined },
): boolean {
  if (protocol !== target.protocol) return false;
  if (typeof port === 'string')
    return target.pod !== undefined && numbersOf(target.pod, protocol, port).includes(target.port);
  return port === undefined || (port[0] <= target.port && target.port <= port[1]);
}

type PortFields = Pick<Row, 'protocol' | 'ports'>;

function portFields(protocol: Protocol, ports: Row['ports']): PortFields {
  return { protocol, ...(ports !== undefined && { ports }) };
}

function numbersOf({ ports }: Pod, protocol: Protocol, name: string): number[] {
  return ports.filter((each) => each.name === name && each.protocol === protocol).map(({ port }) => port);
}

/**
 * One row for each peer and port. Blocks without exceptions share a set, so a long list of them takes few
 * rows.
 */
function combined(
  index: ClusterIndex,
  { description, pods, blocks, ports: listed }: NetworkPolicyRule,
  ports: readonly PortFields[],
  excluded: (() => readonly Address[]) | undefined,
): Row[] {
  const plain = blocks.filter(({ except }) => except.length === 0);
  const groups = [plain, ...blocks.filter(({ except }) => except.length > 0).map((block) => [block])];
  const sets = [
    ...pods.map((peer) => podSet(index, peer)),
    ...groups.filter((group) => group.length > 0).map((group) => blockSet(group, excluded)),
  ];
  return sets.flatMap((set) =>
    (listed.length === 0 ? [{}] : ports).map((fields) => ({ set, description, ...fields })),
  );
}

/**
 * A peer that takes whole namespaces lists them instead of their pods, so its set is small and rarely
 * changes.
 */
function podSet(index: ClusterIndex, peer: PodPeer): AddressSet {
  return addressSet(['pods', peer], () => ({
    pods:
      peer.pods.length === 0
        ? index.namespacesOf(peer).map(namespaceId)
        : index.podsOf(peer).map(({ id }) => id),
  }));
}

function blockSet(blocks: readonly Block[], excluded: (() => readonly Address[]) | undefined): AddressSet {
  return addressSet(['blocks', blocks, excluded !== undefined], () => {
    const addresses = excluded?.().filter(matcherOf(blocks)) ?? [];
    const exceptions = [...blocks.flatMap(({ except }) => except), ...addresses.map(({ ip }) => ip)];
    return {
      members: [
        ...blocks.map(({ cidr }) => ({ prefix: cidr })),
        ...exceptions.map((prefix) => ({ prefix, isException: true })),
      ],
    };
  });
}

/** The receiving pods may give the name different numbers, so each number gets the set of its pods. */
function namedPortRows(
  index: ClusterIndex,
  rule: NetworkPolicyRule,
  protocol: Protocol,
  name: string,
): Row[] {
  const { description, pods: peers, blocks } = rule;
  const byNumber = new Map<number, { pods: string[]; members: SetMember[] }>();
  const contentsOf = (pod: Pod): { pods: string[]; members: SetMember[] }[] =>
    numbersOf(pod, protocol, name).map((number) =>
      byNumber.getOrInsertComputed(number, () => ({ pods: [], members: [] })),
    );
  const selected = isEverywhere(blocks) ? index.state.pods : peers.flatMap((peer) => index.podsOf(peer));
  for (const pod of new Set(selected)) for (const { pods } of contentsOf(pod)) pods.push(pod.id);
  if (!isEverywhere(blocks) && blocks.length > 0) {
    const isInBlock = matcherOf(blocks);
    for (const pod of index.state.pods)
      for (const { ip } of pod.addresses.filter(isInBlock))
        for (const { members } of contentsOf(pod)) members.push({ prefix: ip });
  }
  return [...byNumber]
    .sort(([a], [b]) => a - b)
    .map(([number, content]) => ({
      set: addressSet(['named port', peers, blocks, protocol, name, number], () => content),
      description,
      protocol,
      ports: [number, number],
    }));
}
