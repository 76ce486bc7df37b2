/**
 * What the controller reads of this host's membership, and the commands that it gives. Tests replace it with
 * a model.
 */
import type { InvitationInfo, JoinStatus } from '../../../proto/enrolment/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import type { ClusterFeature } from '../../cluster/enrolment/feature.ts';
import { shortId } from '../../cluster/enrolment/schemas.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { keyText } from '../../cluster/identity/identity-names.ts';
import { keeperHost } from '../../overlay/removal/keeper-host.ts';
import type { KeeperHost, KeeperHostParts } from '../../overlay/removal/keeper-host.ts';
import type { OperatorRemoval } from '../../overlay/removal/operator-removal.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { formatHostPort } from '../../platform/config/address.ts';

/** The commands throw OverlaydError. */
export interface ClusterHost extends KeeperHost {
  readonly key: string;
  /** The ID of the cluster, as in its tokens. A host that was removed still has it. */
  clusterId(): string | undefined;
  /** Whether this host has received the records of all members that are up. */
  hasAllRecords(): boolean;
  invitation(id: string): InvitationInfo | undefined;
  /** All invitations that the cluster stores, in any state. */
  invitations(): readonly InvitationInfo[];
  /** The cluster's date, in milliseconds since 1970. */
  wallMs(): number;
  joining(): JoinStatus | undefined;
  /** The way back, if an operator has removed this host. It then does not join again by itself. */
  removalFix(): string | undefined;

  found(): Promise<void>;
  join(token: string): void;
  stopJoining(): void;
  /** Restarts the daemon with a new key and without the membership. `isReturning`: to the same cluster. */
  forget(isReturning: boolean): Promise<void>;
  /** Returns a reusable token. */
  invite(ttlMs: number): Promise<string>;
  cancel(id: string): void;
}

export interface HostParts {
  readonly keyHex: string;
  readonly isEncrypted: boolean;
  readonly cluster: ClusterFeature;
  readonly gossip: Pick<Gossip, 'swim'>;
  readonly state: Pick<State, 'clock' | 'hasAllRecords' | 'identities' | 'revocations'>;
  readonly removal: KeeperHostParts['removal'];
  readonly operatorRemoval: Pick<OperatorRemoval, 'check' | 'fix'>;
}

export function clusterHost(parts: HostParts): ClusterHost {
  const { cluster, state, removal, operatorRemoval } = parts;
  const { swim } = parts.gossip;
  const { node, control, invitations } = cluster;
  return {
    ...keeperHost({ node, swim, state, removal }),
    key: keyText(parts.keyHex),
    clusterId: () => node.cluster && shortId(node.cluster.id),
    hasAllRecords: () => state.hasAllRecords(),
    invitation: (id) => node.invitations().find((invitation) => invitation.id === id),
    invitations: () => node.invitations(),
    wallMs: () => state.clock.read(),
    joining: () => node.joining,
    removalFix: () => (operatorRemoval.check() ? operatorRemoval.fix : undefined),
    found: async () => void (await control.init(parts.isEncrypted)),
    join: (token) => node.join(monotonicMs(), token),
    stopJoining: () => node.stopJoining(),
    forget: (isReturning) => control.forget(undefined, isReturning),
    async invite(ttlMs) {
      // A token has room for three addresses, and further ones of this host would take the places of the
      // other issuers.
      const addr = formatHostPort(swim.self.addr.ip, swim.self.addr.port);
      return (await invitations.create({ reusable: true, admin: true, ttlSeconds: ttlMs / 1000, addr }))
        .token;
    },
    cancel: (id) => node.cancelInvitation(monotonicMs(), id),
  };
}
