/** Connects the address pools to gossip, replicated state and the API. */
import { TABLE } from '../../../proto/state/interface.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { isOlderRelease } from '../../../proto/versions.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import { isRangeMessage } from '../../../proto/ipam/ask.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { AddressPools } from './address-pools.ts';
import { checkCurrentName } from '../../cluster/identity/former-names.ts';
import { ipamRoutes } from './api.ts';
import { PoolMembership } from './members.ts';
import type { MembershipParts } from './members.ts';
import { ipamMetrics } from './metrics.ts';
import { ServiceBlocks } from './service-blocks.ts';
import type { ServiceBlocksOptions } from './service-blocks.ts';

export interface AddressesOptions {
  readonly config: RunConfig;
  readonly state: State;
  readonly membership: Pick<MembershipParts, 'node' | 'isClosed'>;
  readonly gossip: Pick<Gossip, 'swim' | 'changed' | 'isAlone' | 'isSettled' | 'send' | 'onMessages'>;
  readonly reconciler: Pick<Reconciler, 'view'>;
  readonly definitions: NetworkDefinitions;
  /** Whether the network is in this host's configuration. */
  readonly isConfigured: (name: string) => boolean;
  readonly ipRangeOf: ServiceBlocksOptions['ipRangeOf'];
  /** Resolves a network's name or id. Throws OverlaydError. */
  readonly nameOf: (nameOrId: string) => string;
  readonly log: Log;
}

export class AddressesFeature implements Feature {
  readonly pools: AddressPools;
  readonly serviceBlocks: ServiceBlocks;
  readonly routes;
  readonly metrics;
  readonly #unwatch: Unwatch;

  constructor(options: AddressesOptions) {
    const { config, state, gossip, reconciler, definitions, isConfigured, log } = options;
    const membership = new PoolMembership({
      ...options.membership,
      self: config.nodeName,
      isNode: config.isKubernetes,
      isUp: (name) => isUp(gossip.swim.member(name)),
      state,
    });
    const pools = new AddressPools({
      self: config.nodeName,
      membership,
      stateDir: config.stateDir,
      state,
      networks: {
        list: () => definitions.all(),
        find: (nameOrId) => definitions.find(nameOrId),
        isGone: (id) => definitions.isGone(id),
        isNew: (id) => definitions.isNew(id),
        changed: definitions.changed,
      },
      isConfigured: ({ name }) => isConfigured(name),
      isDefinedBy: ({ id, name }, host) =>
        definitions.find(id)?.createdBy === host ||
        (!state.rights.isWorker(host) &&
          definitions.configured().some(({ owner, value }) => owner === host && value.name === name)),
      replacesCreator({ id, name: network }) {
        const creator = definitions.find(id)?.createdBy ?? '';
        if (creator === '') return false;
        const isGone = membership.hasLeft(creator) || !definitions.role.mayUse(network, creator);
        const administrators = membership.names().filter((name) => !state.rights.isWorker(name));
        return isGone && administrators.sort()[0] === config.nodeName;
      },
      checkDefined(id) {
        const { made, definers } = definitions.mustResolve(id);
        const isKnown = state.hasRecordsOfAdministrators();
        if (isKnown && made === undefined && definers.every((host) => host === config.nodeName))
          definitions.role.checkCreate(definitions.find(id)!);
      },
      hasTwin: ({ id }) => (definitions.resolve(id)?.aliases.length ?? 0) > 0,
      // This host lists itself as dead while it announces its stop.
      alive: () =>
        gossip.swim
          .members()
          .filter((member) => isUp(member) || (member.name === config.nodeName && member.state === 'dead'))
          .map(({ name }) => name),
      isSettled: () => gossip.isSettled(),
      endpoints: (vni) => reconciler.view.endpoints(vni),
      endpointsVersion: () => reconciler.view.endpointsVersion,
      members: gossip.changed.members,
      send: (to, bytes) => gossip.send(to, bytes),
      sendRecordTo: (host, pool) => state.sendRecordTo(monotonicMs(), host, TABLE.range, pool),
      announceTo: (host) => state.announceTo(monotonicMs(), host),
      log,
    });
    gossip.onMessages({
      isTheirs: isRangeMessage,
      handle: (from, bytes) => pools.handleMessage(from, bytes),
    });
    const serviceBlocks = new ServiceBlocks({
      state,
      pools,
      definitionOf: (id) => definitions.find(id),
      ipRangeOf: options.ipRangeOf,
      isOlder(host) {
        const member = gossip.swim.member(host);
        return member !== undefined && isOlderRelease(decodeMeta(member.meta)?.version ?? '', '0.9.0');
      },
    });
    this.#unwatch = unwatchAll(
      gossip.changed.clusterRecords.watch((changes) => {
        pools.handleChanges(changes);
        if (changes.some(({ table }) => table === TABLE.reservedAddresses)) serviceBlocks.update();
      }),
      pools.pumped.watch(() => serviceBlocks.update()),
    );
    this.serviceBlocks = serviceBlocks;
    this.pools = pools;
    this.routes = ipamRoutes(pools, options.nameOf, (host) =>
      checkCurrentName({ state, swim: gossip.swim }, host),
    );
    this.metrics = ipamMetrics(pools);
  }

  findings(): Finding[] {
    return this.pools.findings();
  }

  close(): void {
    this.#unwatch();
    this.pools.close();
  }
}
