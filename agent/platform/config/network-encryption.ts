/**
 * Gives the configured networks that omit `encrypted` the setting of the cluster, and the MTU for it. The
 * start, a reload and the running daemon all use these functions, so they agree.
 */
import { isEncryptedBy } from '../../../proto/networks/configured-encryption.ts';
import type { EncryptionRule } from '../../../proto/networks/configured-encryption.ts';
import { OverlaydError } from '../base/errors.ts';
import { setting } from '../base/setting.ts';
import { ClusterFile } from '../store/cluster-file.ts';
import type { ClusterRequest } from '../store/cluster-file.ts';
import { peekEncryptionRule } from '../store/encryption-file.ts';
import type { NetworkConfig, RunConfig } from './run-config.ts';
import { IPV6_MTU_MIN } from './underlay.ts';

type Networks = Pick<RunConfig, 'networks' | 'staticPeers'>;

export interface EncryptionObstacle {
  readonly code: string;
  readonly network: string;
  /** Continues a sentence about the network. */
  readonly what: string;
  readonly fix: string;
}

/** The rule of a cluster that this host founds. */
export function foundingRule(isEncrypted: boolean): EncryptionRule {
  return { default: isEncrypted ? 'encrypted' : 'unencrypted', updated: [] };
}

/** The rule with which a daemon starts. `configured` is the request of the options `init` and `join`. */
export function startingRule(
  { stateDir, gossipEncryption, isOpen, isKubernetes }: StartingFacts,
  configured: ClusterRequest | undefined,
): EncryptionRule {
  const stored = peekEncryptionRule(stateDir);
  const file = new ClusterFile(stateDir);
  const { membership, request = configured } = file.peek() ?? {};
  const ofCluster = { ...stored, default: stored.default ?? 'tentative' };

  if (membership !== undefined) return ofCluster;
  if (request?.type === 'init') return foundingRule(request.encrypted);
  if (request !== undefined || isKubernetes || file.exists()) return { updated: [] };
  if (gossipEncryption === 'required') return ofCluster;
  // During a transition, some hosts have no keys yet.
  if (gossipEncryption === 'transition') return { ...stored, default: stored.default ?? 'unencrypted' };
  return { ...stored, default: isOpen ? 'unencrypted' : undefined };
}

type StartingFacts = Pick<RunConfig, 'stateDir' | 'gossipEncryption' | 'isOpen' | 'isKubernetes'>;

/**
 * A host without a cluster has no keys and no peers. Its networks get the MTU of encrypted ones, so that
 * their containers keep it after `init` and `join`.
 */
export function networksUnder(rule: EncryptionRule, config: Networks): NetworkConfig[] {
  return config.networks.map((network) => {
    const { mtus } = network;
    if (mtus === undefined) return network;

    const encrypted = isEncryptedBy(rule, network);
    const isPrepared = rule.default === undefined && network.isMtuFitted && !obstacleOf(network, config);
    return { ...network, encrypted, mtu: encrypted || isPrepared ? mtus.encrypted : mtus.unencrypted };
  });
}

/** Why this host cannot run the network with encryption. */
export function obstacleOf(
  { name, subnet, subnet6, mtu, mtus }: NetworkConfig,
  { staticPeers }: Networks,
): EncryptionObstacle | undefined {
  const optOut = `set encrypted=false for it in ${setting('networks')} on all hosts`;
  const peer = staticPeers.find(({ network }) => network === name);
  if (peer !== undefined) {
    return {
      code: 'OVL_STATIC_PEER_SEALED',
      network: name,
      what: `has the static peer ${peer.ip}, and static peers need an unencrypted network`,
      fix: `Move the peer to a network with encrypted=false, or remove it from ${setting('static-peers')}. To keep "${name}" unencrypted, ${optOut}.`,
    };
  }

  const lowered = mtus?.encrypted ?? mtu;
  if ((subnet6 ?? subnet)?.includes(':') !== true || lowered >= IPV6_MTU_MIN) return undefined;
  return {
    code: 'OVL_ENCRYPTION_OBSTACLE',
    network: name,
    what: `has the MTU ${lowered} with encryption, and IPv6 needs ${IPV6_MTU_MIN}`,
    fix: `Raise the underlay's MTU, or ${optOut}.`,
  };
}

/** The obstacles of the networks that are encrypted under this rule. */
export function obstaclesUnder(rule: EncryptionRule, config: Networks): EncryptionObstacle[] {
  return networksUnder(rule, config).flatMap(
    (network) => (network.encrypted && obstacleOf(network, config)) || [],
  );
}

/** Throws OverlaydError. `where` is the location of the setting `networks`. */
export function refuseObstacles(rule: EncryptionRule, config: Networks, where: string): void {
  const [obstacle] = obstaclesUnder(rule, config);
  if (obstacle === undefined) return;

  const { code, network, what, fix } = obstacle;
  const isMarked = config.networks.some(({ name, mtus }) => name === network && mtus === undefined);
  const subject = isMarked
    ? `${where}: network "${network}" is marked encrypted`
    : `network "${network}" is encrypted in this cluster`;
  throw new OverlaydError(code, `${subject}, but ${what}`, { hint: fix, details: { network }, exitCode: 2 });
}

/** Undefined unless encryption has lowered the MTU that the configuration gives. */
export function loweredMtuText({ name, mtu, givenMtu, encrypted }: NetworkConfig): string | undefined {
  if (!encrypted || givenMtu === undefined || mtu >= givenMtu) return undefined;
  return `the MTU of network "${name}" is ${mtu}, because the configured ${givenMtu} leaves no room for encryption. Omit mtu, or set it to ${mtu}.`;
}
