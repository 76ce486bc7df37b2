/** Creates, lists and cancels invitations for the API. */
import type { EnrolmentEvent, EnrolmentNode, InvitationInfo } from '../../../proto/enrolment/interface.ts';
import type { Address } from '../../../proto/env.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { formatHostPort, ipFamily, ipKind, parseHostPort } from '../../platform/config/address.ts';
import { readToken } from '../../platform/config/token.ts';
import { resolveSeeds } from '../gossip/seeds.ts';
import type { InvitationCommands } from './api.ts';
import { enrolmentCommand } from './refusals.ts';
import { DEFAULT_TTL_SECONDS } from './schemas.ts';
import type { CancelledInvitation, Invitation, InviteRequest, NewInvitation } from './schemas.ts';
import { waitUntil } from './wait.ts';

const TTL_MAX_SECONDS = 90 * 86_400;
/** The time for the other issuers of a token to store its secret or its cancellation. */
const ISSUERS_MS = 10_000;

interface SyncWait {
  readonly host: string;
  hasAgreed?: boolean;
}

export class Invitations implements InvitationCommands {
  readonly #node: EnrolmentNode;
  readonly #swim: Pick<SwimNode, 'self'>;
  readonly #otherIps: () => Promise<readonly string[]>;
  readonly #log: Log;
  readonly #syncWaits = new Set<SyncWait>();

  constructor(
    node: EnrolmentNode,
    swim: Pick<SwimNode, 'self'>,
    otherIps: () => Promise<readonly string[]>,
    log: Log,
  ) {
    this.#otherIps = otherIps;
    this.#node = node;
    this.#swim = swim;
    this.#log = log;
  }

  list(): Invitation[] {
    const all = this.#node.invitations().toSorted((a, b) => a.expiresMs - b.expiresMs);
    return all.map(invitationOf);
  }

  async create(request: InviteRequest): Promise<NewInvitation> {
    const { reusable: isReusable, ephemeral: isEphemeral, replace } = request;
    const ttlMs = ttlOf(request);
    const addr = request.addr === undefined ? undefined : await this.#resolve(request.addr);
    const otherIps = addr === undefined ? await this.#otherIps() : [];
    if (this.#swim.self.state === 'left') {
      throw new OverlaydError('OVL_NOT_MEMBER', 'this host has left the cluster', {
        hint: 'Run this on another member, or rejoin with "overlayd join ADDR".',
        exitCode: 4,
      });
    }
    const { token, id } = enrolmentCommand(() =>
      this.#node.invite(monotonicMs(), { ttlMs, isReusable, isEphemeral, addr, otherIps, replace }),
    );
    this.#log.info(
      { invitation: id, ...(ttlMs < Infinity && { durationMs: ttlMs }) },
      'created an invitation',
    );
    await waitUntil(ISSUERS_MS, () => this.#find(id).pendingIssuers.length === 0);
    const addresses = readToken(token).addresses.map(({ ip, port }) => formatHostPort(ip, port));
    const invitation = invitationOf(this.#find(id));
    const { self } = this.#swim;
    const lanOnly =
      addr === undefined && isStandIn(self.addr.ip) && invitation.issuers.every((name) => name === self.name);
    return { ...invitation, token, addresses, ...(lanOnly && { lanOnly }) };
  }

  /** Waits until the other issuers have stored the cancellation, because they accept the token until then. */
  async cancel(id: string): Promise<CancelledInvitation> {
    enrolmentCommand(() => this.#node.cancelInvitation(monotonicMs(), id));
    this.#log.info({ invitation: id }, 'cancelled an invitation');
    const invitation = this.#find(id);
    const others = invitation.issuers.filter(
      (name) => name !== this.#swim.self.name && this.#node.members().has(name),
    );
    const isReported = await Promise.all(others.map((name) => this.#synchronise(name)));
    return { ...invitationOf(invitation), unconfirmed: others.filter((_, i) => isReported[i] !== true) };
  }

  handleEvent(event: EnrolmentEvent): void {
    if (event.type !== 'synced') return;
    for (const wait of this.#syncWaits)
      if (wait.host === event.host) wait.hasAgreed ??= event.error === undefined;
  }

  /** A SYNC that is already running may not contain the latest change, so this starts its own. */
  async #synchronise(host: string): Promise<boolean> {
    const wait: SyncWait = { host };
    await waitUntil(ISSUERS_MS, () => {
      if (!this.#syncWaits.has(wait) && this.#node.sync(monotonicMs(), { name: host }))
        this.#syncWaits.add(wait);
      return wait.hasAgreed !== undefined;
    });
    this.#syncWaits.delete(wait);
    return wait.hasAgreed === true;
  }

  #find(id: string): InvitationInfo {
    return this.#node.invitations().find((invitation) => invitation.id === id)!;
  }

  async #resolve(text: string): Promise<Address> {
    const { ip, port } = this.#swim.self.addr;
    const seed = parseHostPort(text, port);
    if (seed === undefined) throw usage(`--addr: ${JSON.stringify(text)} is not HOST or HOST:PORT`);
    const { addresses, errors } = await resolveSeeds([seed], ipFamily(ip));
    const [address] = addresses;
    if (address === undefined) throw usage(`--addr: cannot resolve ${seed.host}: ${errors[0]?.error}`);
    if (['unspecified', 'multicast', 'broadcast'].includes(ipKind(address.ip)))
      throw usage(`--addr: ${address.ip} is not the address of a host`);
    return address;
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

const usage = (message: string): OverlaydError => new OverlaydError('OVL_USAGE', message, { exitCode: 2 });

function invitationOf({
  id,
  inviter,
  issuers,
  isReusable,
  isEphemeral,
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
    expires,
    state,
    usedBy: [...usedBy],
  };
}
