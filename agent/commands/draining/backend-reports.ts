/** Waits until the hosts of a network know whether a backend serves, and tells that of this host. */
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { backendOf, isServing } from '../../../proto/services/backends.ts';
import { BACKEND_STATE } from '../../../proto/state/wire/rpc.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { isOlderRelease } from '../../../proto/versions.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { Log } from '../../platform/base/log.ts';
import {
  PREVIOUS_RELEASE_MS,
  SMALL_REQUESTS_AT_ONCE,
  askHostsUntil,
} from '../../cluster/gossip/ask-hosts.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { PeerRpc } from '../../cluster/gossip/peer-rpc.ts';
import type { OpenNetworks } from '../../overlay/networks/open-networks.ts';
import { optionOf } from '../../overlay/networks/options.ts';
import type { PortsFeature } from '../../overlay/ports/feature.ts';
import type { DiscoveryFeature } from '../../inspect/discovery/feature.ts';
import { hostState } from '../../inspect/listings/hosts.ts';

export interface BackendReportsOptions {
  readonly gossip: Pick<Gossip, 'swim' | 'touch' | 'send' | 'onMessages'>;
  readonly networks: Pick<OpenNetworks, 'definitions' | 'joined' | 'networkHosts'>;
  readonly view: Pick<ForwardingView, 'endpointWith'>;
  readonly discovery: Pick<DiscoveryFeature, 'stateOf'>;
  readonly ports: Pick<PortsFeature, 'isCurrentFor'>;
  readonly log: Log;
}

/** A backend, by the ID of its network, its host and one of its addresses, with its expected state. */
const expectationSchema = z.object({
  network: z.string(),
  host: z.string(),
  ip: z.string(),
  isServing: z.boolean(),
});
export type Expectation = z.infer<typeof expectationSchema>;

const reportSchema = z.object({ isMet: z.boolean(), hasProxies: z.boolean() });
type Report = z.infer<typeof reportSchema>;

export interface Confirmation {
  /** The live hosts that have not confirmed in time. */
  readonly unconfirmed: string[];
  /** A host has clients of the network's Docker API. */
  readonly hasProxies: boolean;
}

const CALL_MS = 500;

export class BackendReports {
  readonly #options: BackendReportsOptions;
  readonly #rpc: PeerRpc;
  #isClosed = false;

  constructor(options: BackendReportsOptions) {
    const { gossip, log } = options;
    this.#options = options;

    this.#rpc = new PeerRpc(
      BACKEND_STATE,
      { send: (to, bytes) => gossip.send(to, bytes), log },
      (request, asker) => this.#ownReport(expectationSchema.parse(request), asker),
    );
    gossip.onMessages(this.#rpc);
  }

  /** Hosts that are down are not awaited. */
  async confirm(expectations: readonly Expectation[]): Promise<Confirmation> {
    const all = await Promise.all(expectations.map((each) => this.#confirmOne(each)));
    return {
      unconfirmed: [...new Set(all.flatMap(({ unconfirmed }) => unconfirmed))].sort(),
      hasProxies: all.some(({ hasProxies }) => hasProxies),
    };
  }

  close(): void {
    this.#isClosed = true;
    this.#rpc.close();
  }

  async #confirmOne(expected: Expectation): Promise<Confirmation> {
    const { gossip, networks } = this.#options;
    const network = networks.definitions.resolve(expected.network);
    const hosts = network === undefined ? [] : networks.networkHosts.users(network);

    const { answers, unanswered } = await askHostsUntil(hosts, {
      stateOf: (host) => (host === gossip.swim.self.name ? 'answers' : hostState(gossip, host)),
      ask: (host) => this.#ask(host, expected),
      atOnce: SMALL_REQUESTS_AT_ONCE,
      isFinal: ({ isMet }) => isMet,
      isClosed: () => this.#isClosed,
    });
    return {
      unconfirmed: hosts.filter((host) => !answers.get(host)?.isMet && unanswered.get(host) !== 'host-down'),
      hasProxies: answers.values().some(({ hasProxies }) => hasProxies),
    };
  }

  async #ask(host: string, expected: Expectation): Promise<Report | undefined> {
    const { gossip, networks } = this.#options;
    if (host === gossip.swim.self.name) return this.#ownReport(expected, host);

    const member = gossip.swim.member(host);
    if (member !== undefined && isOlderRelease(decodeMeta(member.meta)?.version ?? '', '0.9.0')) {
      const hasProxies = optionOf(networks.definitions.find(expected.network) ?? {}, 'discovery') !== false;
      return sleep(PREVIOUS_RELEASE_MS, { isMet: true, hasProxies });
    }
    return reportSchema.safeParse(await this.#rpc.call(host, expected, CALL_MS)).data;
  }

  #ownReport(expected: Expectation, asker: string): Report | undefined {
    const { networks, view, discovery, ports } = this.#options;
    const { definitions, joined } = networks;
    const network = definitions.find(expected.network);
    if (network === undefined || !definitions.role.mayUse(network.name, asker)) return undefined;

    const read = [...joined.list(), ...joined.passive().map(({ definition }) => definition)];
    if (!read.some(({ vni }) => vni === network.vni)) return { isMet: true, hasProxies: false };

    const endpoint = view.endpointWith(network.vni, expected.ip);
    const serves = endpoint?.owner === expected.host && isServing(backendOf(endpoint));
    const listing = discovery.stateOf(network.name, endpoint);
    const isReachable = serves && listing !== 'behind' && ports.isCurrentFor(network.name);
    return {
      isMet: expected.isServing ? isReachable : !serves,
      hasProxies: listing !== 'unread',
    };
  }
}
