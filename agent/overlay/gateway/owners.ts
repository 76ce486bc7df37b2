/**
 * Finds the user's own router on networks whose gateway has no chosen owner, and reports machines that claim
 * the hosts' address.
 *
 * A stored or configured network may lack an owner. The hosts then act as its gateway, but let a machine take
 * the address. The first machine that does so owns it from then on, also while it is stopped: each host that
 * sees it notes that in `own-routers.json`, and an administrator gives the network `host-gateway=false`.
 * Nothing but a user's choice gives the address to the hosts.
 */
import { z } from 'zod';
import { macText } from '../../../proto/state/values/mac.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { logFinding } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { Notices } from '../../platform/base/findings/notices.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal, unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import type { Dataplane, DataplaneEvent } from '../../datapath/dataplane/dataplane.ts';
import { gatewayOwnerOf, ownRouterFix, ownerChoice } from '../networks/host-gateway.ts';
import type { OpenNetworks } from '../networks/open-networks.ts';
import type { GatewayNetwork } from './plan.ts';

export interface GatewayOwnersOptions {
  readonly stateDir: string;
  readonly dataplane: Pick<Dataplane, 'events' | 'solicit'>;
  readonly networks: Pick<OpenNetworks, 'definitions' | 'joined'>;
  readonly gateways: () => readonly GatewayNetwork[];
  /** The signals after which `gateways` may have another result. */
  readonly changes: readonly Watchable<unknown>[];
  readonly log: Log;
}

const FILE: StateFormat<readonly string[]> = {
  name: 'own-routers.json',
  subject: 'the list of networks with a router of your own',
  ...listUnder('networks', z.array(z.string())),
  writing: 'best-effort',
  ifDamaged: 'set-aside',
};

const PROBE_SECONDS = 2;
/** In place of a MAC, this asks all machines of a network. */
const ALL_MACHINES = 0;

export class GatewayOwners {
  /** This host has found a router. */
  readonly changed = new Signal();
  readonly #options: GatewayOwnersOptions;
  readonly #file: StateFile<readonly string[]>;
  readonly #refusals = new Notices();
  /** The IDs of the networks without a chosen owner on which this host has seen a router. */
  #routers: readonly string[];

  constructor(options: GatewayOwnersOptions) {
    this.#options = options;
    this.#file = new StateFile(options.stateDir, FILE, options.log);
    this.#routers = this.#file.read();
  }

  /** Whether this host has ever seen a router on the network with this ID, and nobody has chosen an owner. */
  hasRouter(id: string): boolean {
    const { definitions } = this.#options.networks;
    return this.#routers.some((each) => (definitions.find(each)?.id ?? each) === id) && !this.#isChosen(id);
  }

  watch(): Unwatch {
    const { dataplane, changes } = this.#options;
    let isProbing = false;
    const review = (): void => {
      this.#recordRouters();
      isProbing = this.#probe();
    };
    // After a reboot, only the endpoints of the last run know the router, and they are soon removed.
    review();

    return unwatchAll(
      dataplane.events.watch((event) => this.#handleEvent(event)),
      watchBatched([...changes, this.changed], review, {
        seconds: PROBE_SECONDS,
        isPending: () => isProbing,
      }),
    );
  }

  /** Records the routers that the cluster's records show. */
  #recordRouters(): void {
    const { gateways, networks } = this.#options;
    for (const network of gateways()) if (network.choice === 'router-seen') this.#add(network);

    for (const id of this.#routers) this.#publish(id);
    const open = this.#routers.filter((id) => !networks.definitions.isGone(id) && !this.#isChosen(id));
    if (open.length < this.#routers.length) this.#store(open);
  }

  findings(): Finding[] {
    const unchosen = this.#options.gateways().filter(({ choice }) => choice !== undefined);
    const firstOfEach = [...Map.groupBy(unchosen, ({ id }) => id).values()].map(([first]) => first!);
    return [...firstOfEach.map(choiceFinding), ...this.#refusals.recent(monotonicMs())];
  }

  /** Asks for the addresses that a router may have. Returns false if there are none. */
  #probe(): boolean {
    const { gateways, dataplane } = this.#options;
    const open = gateways().filter(({ choice }) => choice === 'open');
    for (const { index, gateway } of open) dataplane.solicit(index, gateway!, ALL_MACHINES);
    return open.length > 0;
  }

  #handleEvent(event: DataplaneEvent): void {
    if (event.type !== 'gateway-claimed') return;

    const isClaimed = ({ index, gateway }: GatewayNetwork): boolean =>
      index === event.network && gateway === event.ip;
    const network = this.#options.gateways().find(isClaimed);
    if (network === undefined) return;
    if (network.isReserved) return this.#noteRefusal(network, event.mac);
    if (network.mayRecordRouter === true) this.#add(network);
  }

  #noteRefusal(network: GatewayNetwork, mac: number): void {
    const { gateways, log } = this.#options;
    const { id, name, gateway } = network;
    const finding: Finding = {
      check: 'guard',
      severity: 'warn',
      what: `the machine with the MAC ${macText(mac)} cannot take ${gateway} on network "${name}", because the hosts are the gateway at that address`,
      cure: ownRouterFix(network),
    };

    const nowMs = monotonicMs();
    const isNew = !this.#refusals.recent(nowMs).some(({ what }) => what === finding.what);
    if (isNew) logFinding(log, finding, { network: name });
    const isOver = (): boolean => !gateways().some((each) => each.id === id && each.gateway === gateway);
    this.#refusals.note(nowMs, finding, { isOver });
  }

  #add({ id, name }: GatewayNetwork): void {
    if (this.#routers.includes(id)) return;

    this.#store([...this.#routers, id]);
    this.#options.log.info(
      { network: name },
      'a machine has the gateway address, so the hosts no longer act as the gateway of this network',
    );
    this.changed.emit();
  }

  #publish(id: string): void {
    const { networks, log } = this.#options;
    try {
      networks.definitions.updates.recordRouter(id);
    } catch (err) {
      log.debug({ err }, 'cannot give a network the option host-gateway=false');
    }
  }

  #isChosen(id: string): boolean {
    const { definitions, joined } = this.#options.networks;
    const definition = definitions.find(id);
    if (definition === undefined) return false;

    const configured = joined.list().find((each) => each.id === definition.id)?.hostGateway;
    return ([4, 6] as const).every((family) => gatewayOwnerOf(definition, family, configured) !== undefined);
  }

  #store(routers: readonly string[]): void {
    this.#routers = routers;
    this.#file.write(routers);
  }
}

function choiceFinding(network: GatewayNetwork): Finding {
  const { name, gateway, userGateway, choice } = network;
  const [router, hosts] = [ownerChoice(network, false), ownerChoice(network, true)];

  return {
    check: 'host-link',
    severity: 'warn',
    what:
      choice === 'open'
        ? `the gateway address ${gateway} of network "${name}" has no owner, so the hosts forward its traffic until a router of your own takes the address`
        : `a machine has taken the gateway address ${userGateway} of network "${name}", but a host that has not seen it may still act as the gateway`,
    cure: `If your own router has that address, ${router}. Otherwise ${hosts}.`,
  };
}
