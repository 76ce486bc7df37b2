/** Creates, lists and cancels invitations for the API. */
import type { EnrolmentNode, InvitationInfo } from '../../../proto/enrolment/interface.ts';
import type { Address } from '../../../proto/env.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import {
  canonicalIp,
  formatHostPort,
  ipFamily,
  ipKind,
  parseHostPort,
} from '../../platform/config/address.ts';
import { DEFAULT_GOSSIP_PORT } from '../../platform/config/defaults.ts';
import { readToken } from '../../platform/config/token.ts';
import { lacksServer } from '../gossip/members.ts';
import { resolveSeeds } from '../gossip/seeds.ts';
import { checkAdministrator } from '../identity/worker-refusal.ts';
import type { RoleParts } from '../identity/worker-refusal.ts';
import type { InvitationCommands } from './api.ts';
import type { Confirmations } from './confirmations.ts';
import { copiedStateFix, enrolmentCommand } from './refusals.ts';
import { grantedNetworksOf } from './roles.ts';
import type { Roles } from './roles.ts';
import { DEFAULT_TTL_SECONDS, roleOf } from './schemas.ts';
import type { CancelledInvitation, Invitation, InviteRequest, NewInvitation } from './schemas.ts';
import { waitUntil } from './wait.ts';

const TTL_MAX_SECONDS = 90 * 86_400;
/** The time for the other issuers of a token to store its secret. */
const ISSUERS_MS = 10_000;

export interface InvitationsParts extends RoleParts {
  readonly node: EnrolmentNode;
  readonly swim: Pick<SwimNode, 'self' | 'members'>;
  readonly copiedFrom: () => string | undefined;
  readonly otherIps: () => Promise<readonly string[]>;
  readonly confirmations: Pick<Confirmations, 'collect'>;
  readonly roles: Pick<Roles, 'warningsOf'>;
  readonly log: Log;
}

export class Invitations implements InvitationCommands {
  readonly #parts: InvitationsParts;
  readonly #node: EnrolmentNode;
  readonly #swim: InvitationsParts['swim'];
  readonly #log: Log;

  constructor(parts: InvitationsParts) {
    this.#parts = parts;
    this.#node = parts.node;
    this.#swim = parts.swim;
    this.#log = parts.log;
  }

  list(): Invitation[] {
    const all = this.#node.invitations().toSorted((a, b) => a.expiresMs - b.expiresMs);
    return all.map(invitationOf);
  }

  async create(request: InviteRequest): Promise<NewInvitation> {
    const { reusable: isReusable, ephemeral: isEphemeral, replace } = request;
    checkAdministrator(this.#parts, 'invite hosts');
    const ttlMs = ttlOf(request);
    const replacedList = (): GrantedNetworks | undefined =>
      this.#parts.state.rights.networksOf(replace ?? '');
    const listAtStart = networksOf(request, replacedList());

    const { addr, seed } = request.addr === undefined ? {} : await this.#resolve(request.addr);
    const otherIps = addr === undefined ? await this.#parts.otherIps() : [];

    if (this.#swim.self.state === 'left') {
      throw new OverlaydError('OVL_NOT_MEMBER', 'this host has left the cluster', {
        hint: 'Run this on another member, or rejoin with "overlayd join ADDR".',
        exitCode: 4,
      });
    }
    const original = this.#parts.copiedFrom();
    if (original !== undefined) {
      const hint = copiedStateFix(original);
      throw new OverlaydError('OVL_NOT_MEMBER', 'this host is not a member', { hint, exitCode: 4 });
    }

    // The list of the replaced worker may have changed during the waits.
    const networks = networksOf(request, replacedList() ?? listAtStart);
    const { token, id, forwarders } = enrolmentCommand(() =>
      this.#node.invite(monotonicMs(), { ttlMs, isReusable, isEphemeral, addr, otherIps, replace, networks }),
    );
    this.#log.info(
      { invitation: id, ...(ttlMs < Infinity && { durationMs: ttlMs }) },
      'created an invitation',
    );

    await waitUntil(ISSUERS_MS, () => this.#find(id).pendingIssuers.length === 0);
    await this.#parts.confirmations.collect(forwarders);

    const addresses = readToken(token).addresses.map(({ ip, port }) => formatHostPort(ip, port));
    const invitation = invitationOf(this.#find(id));
    const { self } = this.#swim;
    const lanOnly =
      addr === undefined &&
      forwarders.length === 0 &&
      isStandIn(self.addr.ip) &&
      invitation.issuers.every((name) => name === self.name);
    const warnings = this.#warningsOf(id, networks, replace);

    return {
      ...invitation,
      token,
      addresses,
      ...(lanOnly && { lanOnly }),
      ...(warnings.length > 0 && { warnings }),
      ...(lanOnly && lacksServer(this.#swim) && { noServer: true }),
      ...(seed !== undefined && { seed }),
    };
  }

  /** Waits until the other issuers have stored the cancellation, because they accept the token until then. */
  async cancel(id: string): Promise<CancelledInvitation> {
    checkAdministrator(this.#parts, 'cancel invitations');
    enrolmentCommand(() => this.#node.cancelInvitation(monotonicMs(), id));
    this.#log.info({ invitation: id }, 'cancelled an invitation');

    const invitation = this.#find(id);
    const others = invitation.issuers.filter(
      (name) => name !== this.#swim.self.name && this.#node.members().has(name),
    );
    return { ...invitationOf(invitation), unconfirmed: await this.#parts.confirmations.collect(others) };
  }

  #warningsOf(id: string, networks: GrantedNetworks | undefined, replace = ''): string[] {
    if (networks !== undefined) return this.#parts.roles.warningsOf(networks);
    if (!this.#parts.state.rights.isWorker(replace)) return [];
    return [
      `"${replace}" is a worker, but its replacement will be an administrator. To keep its role and its networks, run "overlayd invite rm ${id}", and repeat this command with --worker.`,
    ];
  }

  #find(id: string): InvitationInfo {
    return this.#node.invitations().find((invitation) => invitation.id === id)!;
  }

  /** A token has room only for an IP address. `seed` is the name, which other hosts can configure. */
  async #resolve(text: string): Promise<{ addr: Address; seed?: string }> {
    const { ip, port } = this.#swim.self.addr;
    const seed = parseHostPort(text, port);
    if (seed === undefined) throw usage(`--addr: ${JSON.stringify(text)} is not HOST or HOST:PORT`);

    const { addresses, errors } = await resolveSeeds([seed], ipFamily(ip));
    const [address] = addresses;
    if (address === undefined) throw usage(`--addr: cannot resolve ${seed.host}: ${errors[0]?.error}`);
    if (['unspecified', 'multicast', 'broadcast'].includes(ipKind(address.ip)))
      throw usage(`--addr: ${address.ip} is not the address of a host`);

    // A loopback address leads to a forwarded port, which serves only for the admission.
    if (canonicalIp(seed.host) !== undefined || ipKind(address.ip) === 'loopback') return { addr: address };
    const isDefault = seed.port === DEFAULT_GOSSIP_PORT;
    return { addr: address, seed: isDefault ? seed.host : formatHostPort(seed.host, seed.port) };
  }
}

function ttlOf({ ttlSeconds, reusable, ephemeral }: InviteRequest): number {
  if (ephemeral === true) {
    if (reusable !== true) throw usage('--ephemeral needs --reusable');
    if (ttlSeconds !== undefined && ttlSeconds < 1) throw usage('--ttl must be at least 1s');
    return Math.round((ttlSeconds ?? Infinity) * 1000);
  }

  if (reusable === true && ttlSeconds === undefined)
    throw usage('a reusable token needs --ttl, such as --ttl 1d');
  const seconds = ttlSeconds ?? DEFAULT_TTL_SECONDS;
  if (seconds < 1 || seconds > TTL_MAX_SECONDS) throw usage('--ttl must be between 1s and 90d');
  return Math.round(seconds * 1000);
}

/** A worker that replaces another one keeps its list, unless the request has one. */
function networksOf(request: InviteRequest, replaced: GrantedNetworks = 'all'): GrantedNetworks | undefined {
  const { allowedNetworks, admin } = request;
  if (admitsWorkers(request))
    return allowedNetworks === undefined ? replaced : grantedNetworksOf(allowedNetworks);
  if (allowedNetworks === undefined) return undefined;
  if (admin === true) throw usage('an administrator may use all networks, so omit --admin or the networks');
  throw usage('--networks and --no-networks need --worker or --reusable');
}

/** Many people can read a reusable token, so it admits administrators only if the request says so. */
function admitsWorkers({ worker, admin, reusable }: InviteRequest): boolean {
  if (worker === true && admin === true) throw usage('--admin and --worker exclude each other');
  if (admin === true) return false;

  const isWorker = worker === true || admin === false || reusable === true;
  if (isWorker && worker === false) throw usage('a token that admits no workers needs --admin');
  return isWorker;
}

const usage = (message: string): OverlaydError => new OverlaydError('OVL_USAGE', message, { exitCode: 2 });

function invitationOf({
  id,
  inviter,
  issuers,
  isReusable,
  isEphemeral,
  networks,
  expiresMs,
  state,
  usedBy,
}: InvitationInfo): Invitation {
  // Another host chose this time, and a Date cannot hold every number.
  const expires = new Date(Math.min(expiresMs, 8.64e15)).toISOString();
  return {
    id,
    inviter,
    issuers: [...issuers],
    reusable: isReusable,
    ...(isEphemeral && { ephemeral: true }),
    ...(networks && roleOf(networks)),
    expires,
    state,
    usedBy: [...usedBy],
  };
}
