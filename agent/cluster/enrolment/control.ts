/**
 * Creates, joins and forgets a closed cluster, for the API and for the options `init` and `join`.
 *
 * A token that is refused at once changes nothing: the host closes only when it is admitted, or when no
 * issuer has answered and the daemon keeps trying. A token from the command line is then stored, so that the
 * attempts survive a restart.
 */
import type { EnrolmentEvent, EnrolmentNode, Host } from '../../../proto/enrolment/interface.ts';
import { withAddresses } from '../../../proto/enrolment/token.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { readToken } from '../../platform/config/token.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { lacksServer, otherMembers } from '../gossip/members.ts';
import type { GossipKeys } from '../keyring/gossip-keys.ts';
import type { ClusterFile, ClusterRequest } from '../../platform/store/cluster-file.ts';
import { copiedMembership } from '../../platform/store/copied-states.ts';
import { checkWritable } from '../../platform/store/disk.ts';
import type { ClusterCommands } from './api.ts';
import { RestartRequest } from './forget.ts';
import { checkNotLastAdministrator } from './last-administrator.ts';
import {
  checkNoFormerPeers,
  checkNoPeers,
  describeJoin,
  enrolmentCommand,
  isTokenUnknown,
  networkClash,
  otherCluster,
  unknownToken,
} from './refusals.ts';
import { roleOf, shortId } from './schemas.ts';
import type { ClusterChange, ClusterInfo } from './schemas.ts';
import { otherClusterFix } from './second-cluster.ts';
import { waitUntil } from './wait.ts';

/** Longer than one attempt at an issuer takes. */
const ATTEMPT_MS = 15_000;
/** The time for further attempts if the first ones are inconclusive. */
const RETRIES_MS = 5_000;
/** The time for the first exchange of gossip, so that the next command finds the cluster's networks. */
const GOSSIP_MS = 5_000;

/** The addresses of this host, which agent/cluster/underlay manages. */
export interface OwnAddress {
  /** The addresses for a token besides the announced one. */
  otherIps(): Promise<readonly string[]>;
  /**
   * Applies and stores a value of `--advertise-addr`, and returns a function that undoes this. Throws
   * OverlaydError.
   */
  configure(option: string): Promise<() => Promise<void>>;
  /** Learns the public address from the members, and returns the problem if they cannot reach this host. */
  check(): Promise<(Pick<Finding, 'severity' | 'what'> & { readonly cure: string }) | undefined>;
}

export interface ControlParts {
  readonly self: string;
  readonly keyHex: string;
  readonly stateDir: string;
  readonly node: EnrolmentNode;
  readonly file: ClusterFile;
  readonly keys: Pick<GossipKeys, 'require' | 'isClosed' | 'runsAlone' | 'encryption'>;
  readonly gossip: Pick<Gossip, 'swim' | 'join' | 'joining' | 'leave' | 'isAlone'>;
  /** Undefined until the daemon knows its networks and their containers. No token is used before that. */
  readonly networks: () =>
    | { readonly notices: readonly string[]; readonly prepareFounding: (isEncrypted: boolean) => void }
    | undefined;
  readonly address: () => OwnAddress;
  /** Called after this host has created a cluster. */
  readonly onFounded: () => void;
  /** Called with the token that has admitted this host as an ephemeral one. */
  readonly keepToken: (token: string) => void;
  readonly restart: (request: RestartRequest) => void;
  readonly log: Log;
}

export class ClusterControl implements ClusterCommands {
  readonly #parts: ControlParts;
  /** The token that the daemon keeps trying in the background. */
  #pending: string | undefined;
  /** The token of the latest attempts. */
  #tried: string | undefined;
  #joinedThrough: ClusterInfo['joinedThrough'];
  #isBusy = false;
  #isRestarting = false;

  constructor(parts: ControlParts) {
    this.#parts = parts;
  }

  /** From now on cluster.json contains the request to forget, which nothing may overwrite. */
  get isRestarting(): boolean {
    return this.#isRestarting;
  }

  get joinedThrough(): ClusterInfo['joinedThrough'] {
    return this.#joinedThrough;
  }

  get isMember(): boolean {
    return ['member', 'adopting'].includes(this.#parts.node.phase);
  }

  /** An open cluster has no keys to encrypt with. */
  get isEncryptedByDefault(): boolean {
    const { node, keys } = this.#parts;
    return node.cluster?.isEncryptedByDefault ?? keys.encryption.mode === 'required';
  }

  /** The member whose copied state this host has set aside, until it has or tries a cluster of its own. */
  get copiedFrom(): string | undefined {
    const { node, keys, stateDir } = this.#parts;
    const isWaiting = keys.isClosed && (node.cluster ?? node.joining) === undefined;
    return isWaiting ? copiedMembership(stateDir)?.original : undefined;
  }

  /** The name under which this host's key is a worker, if the host runs under another one. */
  get workerName(): string | undefined {
    const { node, self, keyHex } = this.#parts;
    const own = [...node.members().values()].find((member) => member.keyHex === keyHex);
    return own?.grant !== undefined && own.name !== self ? own.name : undefined;
  }

  info(): ClusterInfo {
    const { workerName } = this;
    const { node, keys, self } = this.#parts;
    const { cluster, joining } = node;
    const { copiedFrom } = this;
    const setAside = [...(this.#parts.networks()?.notices ?? [])];

    return {
      access: this.#access(),
      ...(cluster !== undefined && {
        id: shortId(cluster.id),
        members: node.members().size,
        ...(node.isEphemeral && { ephemeral: true }),
        ...(node.hasRoles && this.isMember && roleOf(node.members().get(this.#parts.self)?.grant?.networks)),
        ...(workerName !== undefined && { workerName }),
      }),
      ...((cluster !== undefined || !keys.isClosed) && { encryptedByDefault: this.isEncryptedByDefault }),
      ...(joining !== undefined && { joining: describeJoin(joining, self) }),
      ...(copiedFrom !== undefined && { copiedFrom }),
      ...(this.#joinedThrough !== undefined && { joinedThrough: this.#joinedThrough }),
      ...(setAside.length > 0 && { setAside }),
      ...(this.#isRestarting && { restarting: true }),
    };
  }

  /**
   * Carries out a request from cluster.json or the configuration, unless this host is a member. Throws
   * OverlaydError.
   */
  follow(request: ClusterRequest | undefined): void {
    const { node, keys } = this.#parts;
    if (request?.type === 'init' && node.cluster === undefined) this.#found(request.encrypted);
    if (request?.type !== 'join' || this.isMember) return;
    if (node.cluster !== undefined && shortId(node.cluster.id) !== readToken(request.token).cluster) return;

    keys.require();
    this.#pending = request.token;
    this.tryPending();
  }

  /** Starts the attempts with the token that waits, unless the networks are still unknown. */
  tryPending(): void {
    if (this.#pending !== undefined && this.#parts.networks() !== undefined) this.#try(this.#pending);
  }

  /** For a reload that has changed the token in the configuration. */
  replaceConfigured(before: string | undefined, token: string | undefined): void {
    if (token !== undefined) return this.follow({ type: 'join', token });
    if (this.#pending !== undefined && this.#pending !== before) return;
    this.#pending = undefined;
    this.#parts.node.stopJoining();
  }

  /** Throws OverlaydError if this host is in a cluster that is not closed. */
  checkAlone(command: 'init' | 'join'): void {
    const { keys, gossip, stateDir } = this.#parts;
    if (keys.isClosed) return;

    const peers = otherMembers(gossip.swim).filter(({ state }) => state !== 'left');
    checkNoPeers(
      peers.map(({ name }) => name),
      command,
    );
    checkNoFormerPeers(stateDir, command);
  }

  async init(isEncrypted: boolean, advertiseAddr?: string): Promise<ClusterChange> {
    const { node } = this.#parts;
    const checkPossible = (): void => {
      this.#checkIdle();
      if (node.cluster === undefined) this.checkAlone('init');
    };
    checkPossible();

    return this.#withAddress(advertiseAddr, () => {
      // Another command or a peer may have arrived while the address was applied.
      checkPossible();

      const wasMember = node.cluster !== undefined;
      if (!wasMember) this.#found(isEncrypted);
      return { cluster: this.info(), wasMember };
    });
  }

  /** Creates a cluster of this host and the other hosts of its running cluster. */
  adopt(isEncrypted: boolean, hosts: readonly Host[]): void {
    this.#checkIdle();
    this.#found(isEncrypted, hosts);
  }

  async join(token: string, advertiseAddr?: string): Promise<ClusterChange> {
    const { node, gossip, self } = this.#parts;
    const { cluster, addresses } = readToken(token);
    this.#checkIdle();
    if (node.cluster === undefined) this.checkAlone('join');
    else if (shortId(node.cluster.id) !== cluster) {
      const fix = otherClusterFix(
        node,
        self,
        token,
        'stop its containers, run "overlayd leave --forget" here, and join again.',
      );
      throw otherCluster(shortId(node.cluster.id), cluster, fix, lacksServer(gossip.swim));
    }

    const wasMember = this.isMember;
    const joinedBefore = this.#joinedThrough;
    // The issuer uses up the token before this host stores its admission.
    if (!wasMember) checkWritable(this.#parts.stateDir, 'the membership');

    this.#isBusy = true;
    try {
      await this.#withAddress(advertiseAddr, async () => {
        await gossip.joining.emit(addresses);
        this.#try(token);
        await waitUntil(ATTEMPT_MS, () => this.#hasOutcome());
        await waitUntil(RETRIES_MS, () => !this.#isInDoubt());
        this.#settle(token);
      });

      if (this.isMember) {
        if (gossip.swim.self.state === 'left')
          await gossip.join(addresses.map(({ ip, port }) => ({ host: ip, port })));
        await waitUntil(GOSSIP_MS, () => !gossip.isAlone() || node.members().size === 1);
      }

      const problem = this.isMember ? await this.#parts.address().check() : undefined;
      return {
        cluster: this.info(),
        wasMember: wasMember && this.#joinedThrough === joinedBefore,
        ...(isStandIn(gossip.swim.self.addr.ip) && { behindRouter: true }),
        ...(problem && {
          addressProblem: { error: problem.what, hint: problem.cure, fatal: problem.severity === 'error' },
        }),
      };
    } finally {
      this.#isBusy = false;
    }
  }

  checkForget(): void {
    checkNotLastAdministrator(this.#parts.node.members(), this.#parts.keyHex);
  }

  /** With a token, this host joins again with a new key. It `isReturning` after a removal in its absence. */
  async forget(token?: string, isReturning = false): Promise<void> {
    const { file, node, gossip, restart } = this.#parts;
    this.#checkIdle();

    // The issuers may have moved since the token was created, and this host is about to forget them.
    const hosts = [...node.members().values()].flatMap(({ name, keyHex }) => {
      const addr = node.addressOf(name);
      return addr === undefined || isStandIn(addr.ip) ? [] : { keyHex, addr };
    });
    const request = { type: 'forget', token: token && withAddresses(token, hosts) } as const;
    file.write({ request, returnsTo: isReturning ? this.info().id : undefined });

    this.#isRestarting = true;
    node.stopJoining();
    await gossip.leave();

    // The response is sent first.
    setImmediate(restart, new RestartRequest());
  }

  handleEvent(event: EnrolmentEvent): void {
    const { node, self, log } = this.#parts;
    if (event.type === 'joined') {
      const { through: peer, addr } = event;
      this.#pending = undefined;
      if (node.isEphemeral && this.#tried !== undefined) this.#parts.keepToken(this.#tried);
      this.#joinedThrough = { name: peer, addr: addr.ip };
      log.info({ peer, addr: formatHostPort(addr.ip, addr.port) }, `joined cluster ${this.info().id}`);
    } else if (event.type === 'join-refused' && node.joining !== undefined) {
      const { invitation, error, hint } = describeJoin(node.joining, self);
      // A command reports its own refusal.
      if (!this.#isBusy) log.error({ invitation }, `cannot join the cluster: ${error}. ${hint}`);
      if (this.#pending !== undefined && readToken(this.#pending).id === invitation) this.#dropPending();
    }
  }

  #access(): ClusterInfo['access'] {
    const { keys } = this.#parts;
    if (keys.isClosed) return 'closed';
    if (keys.runsAlone) return 'alone';
    return keys.encryption.mode === 'required' ? 'keyring' : 'open';
  }

  /** A command that fails leaves the address as it was. */
  async #withAddress<T>(option: string | undefined, command: () => T | Promise<T>): Promise<T> {
    if (option === undefined) return command();

    const undo = await this.#parts.address().configure(option);
    try {
      return await command();
    } catch (error) {
      await undo();
      throw error;
    }
  }

  #found(isEncryptedByDefault: boolean, adopt?: readonly Host[]): void {
    const { node, gossip, onFounded, log } = this.#parts;
    if (adopt === undefined) this.#parts.networks()?.prepareFounding(isEncryptedByDefault);
    enrolmentCommand(() => node.found(monotonicMs(), { isEncryptedByDefault, adopt }));
    node.stopJoining();
    this.#pending = undefined;

    onFounded();
    if (gossip.swim.self.state === 'left') void gossip.join([]);
    log.info({}, `created cluster ${this.info().id}`);
  }

  #try(token: string): void {
    this.#tried = token;
    enrolmentCommand(() => this.#parts.node.join(monotonicMs(), token));
  }

  /** Whether this host was admitted or refused, or has tried every issuer once. */
  #hasOutcome(): boolean {
    const { joining } = this.#parts.node;
    if (joining === undefined || (joining.refusal ?? joining.objection) !== undefined) return true;
    return joining.issuers.every(({ error }) => error !== undefined);
  }

  /**
   * A busy issuer closes streams like one that does not know the token. A host that has the cluster already
   * presents the token only in a second attempt, after the issuer has denied its membership.
   */
  #isInDoubt(): boolean {
    const { joining, cluster } = this.#parts.node;
    if (joining === undefined || (joining.refusal ?? joining.objection) !== undefined) return false;
    return cluster !== undefined || isTokenUnknown(joining);
  }

  /** Decides what follows the first attempts with a token from the command line. Throws OverlaydError. */
  #settle(token: string): void {
    const { node, file, keys, self } = this.#parts;
    const { joining } = node;
    if (joining === undefined) return;

    try {
      if (joining.refusal !== undefined) {
        const { code, error, hint } = describeJoin(joining, self);
        throw new OverlaydError(code, error, { hint, exitCode: 4 });
      }
      if (this.isMember) return node.stopJoining();
      if (joining.objection !== undefined) throw networkClash(joining.objection, 'Then join again');
      if (isTokenUnknown(joining)) throw unknownToken(joining);

      if (node.cluster === undefined) file.setRequest({ type: 'join', token });
      this.#pending = token;
      keys.require();
    } catch (error) {
      if (this.#pending === undefined) node.stopJoining();
      else this.#try(this.#pending);
      throw error;
    }
  }

  /** A stored token that was refused is deleted. The file stays, so the host stays closed. */
  #dropPending(): void {
    const { file, log } = this.#parts;
    this.#pending = undefined;
    try {
      if (file.read()?.request?.type === 'join') file.setRequest(undefined);
    } catch (err) {
      log.warn({ err }, 'the refused token could not be deleted; it is tried again at the next start');
    }
  }

  #checkIdle(): void {
    if (!this.#isBusy && !this.#isRestarting) return;
    const other = this.#isBusy ? 'overlayd join' : 'overlayd leave --forget';
    throw new OverlaydError('OVL_BUSY', `"${other}" is still running on this host`, {
      hint: 'Try again in a few seconds.',
    });
  }
}
