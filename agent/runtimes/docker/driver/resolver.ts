/**
 * Maps Docker networks to overlayd networks by name.
 *
 * Docker never passes the name to a driver. During CreateNetwork its API does not know the network yet (404), so the
 * answer to that call cannot depend on the name. Afterwards the API shows it, also while Docker waits for us in a later
 * call. So the name is requested in the background after CreateNetwork, and at the latest before the first address is
 * allocated. Errors from then on are reported to the user who starts the container.
 *
 * Each network is resolved once at a time; other callers wait for the result.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { firstAddress } from '../../../../proto/networks/cidr.ts';
import { driverLine } from '../command-line.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { checkHostGateway, subnetOf } from '../../../overlay/networks/host-gateway.ts';
import type { NetworkDefinition, NetworkSpec } from '../../../overlay/networks/interface.ts';
import {
  NETWORK_OPTIONS,
  UPDATABLE_KEYS,
  optionLabels,
  optionOf,
  optionsOf,
} from '../../../overlay/networks/options.ts';
import { isAbsent } from '../client/api.ts';
import type { AddressPlan, NetworkRecord } from './driver-store.ts';
import { isDriver } from './deps.ts';
import type { DriverDeps } from './deps.ts';
import { idleLabels, idleOf, plannedIdle } from './idle-gateway.ts';
import { hasOwnGateway, refuseDifferences } from './network-refusals.ts';
import { readName, readOptions } from './options.ts';
import { canonical } from './pool-users.ts';
import { refused } from './refused.ts';
import { addressOf, freeSubnet } from './subnets.ts';

/** Docker stores the network milliseconds after our answer. */
const LOOKS_MS = [1, 5, 20, 100, 500, 2000] as const;
/** Marks networks that were created for Docker and are removed with the last Docker that has them. */
export const DOCKER_LABEL = 'overlayd.docker';

type Snapshot = NonNullable<NetworkRecord['overlay']>;

export class Resolver {
  readonly #deps: DriverDeps;
  readonly #running = new Map<string, Promise<NetworkDefinition>>();
  readonly #abort = new AbortController();

  constructor(deps: DriverDeps) {
    this.#deps = deps;
  }

  close(): void {
    this.#abort.abort();
  }

  /** The overlayd network, created if there is none with its name. Throws OverlaydError. */
  resolve(id: string): Promise<NetworkDefinition> {
    const running = this.#running.get(id);
    if (running !== undefined) return running;
    const started = this.#resolve(id).finally(() => this.#running.delete(id));
    this.#running.set(id, started);
    return started;
  }

  /** After CreateNetwork: polls until Docker knows the network, so that it is ready before its first container. */
  async resolveSoon(id: string): Promise<void> {
    for (const waitMs of LOOKS_MS) {
      try {
        await pause(waitMs, undefined, { signal: this.#abort.signal, ref: false });
        if (!this.#deps.store.networks.has(id)) return;
        await this.resolve(id);
        return;
      } catch (error) {
        if (this.#abort.signal.aborted || !this.#deps.store.networks.has(id)) return;
        if (error instanceof OverlaydError && error.code === 'OVL_DOCKER_NAME') continue;
        this.#deps.log.warn({ err: error }, 'a Docker network cannot be created as requested');
        return;
      }
    }
  }

  /** Stores changed options, so that a network that has to be created again gets its latest ones. */
  followUpdates(): void {
    const { store, networks } = this.#deps;
    for (const record of store.networks.values()) {
      const definition = record.overlay && networks.find(record.overlay.id);
      if (definition === undefined || record.overlay === undefined) continue;
      const { overlay } = record;
      const options = optionsOf(definition, UPDATABLE_KEYS);
      if (UPDATABLE_KEYS.some((key) => options[key] !== (overlay[key] ?? NETWORK_OPTIONS[key].default)))
        store.putNetwork({ ...record, overlay: { ...overlay, ...options, idleGateway: idleOf(definition) } });
    }
  }

  /** Docker has the network but we have no record: our state was lost, or comes from an earlier version. */
  async adopt(id: string): Promise<NetworkRecord | undefined> {
    const { docker, store, now, log, driverName } = this.#deps;
    const found = await docker?.network(id);
    if (found === undefined) return undefined;
    const plan = (family: 4 | 6): AddressPlan | undefined => {
      const config = found.IPAM.Config.find(({ Subnet }) => ipFamily(addressOf(Subnet)) === family);
      if (config === undefined) return undefined;
      const isOurs = isDriver(found.IPAM.Driver, driverName);
      const gateway = addressOf(config.Gateway);
      return {
        cidr: canonical(config.Subnet),
        isGiven: false,
        isGatewayGiven: false,
        isOurs,
        ...(gateway !== '' && { gateway }),
      };
    };
    const [plan4, plan6] = [plan(4), plan(6)];
    const record: NetworkRecord = {
      id,
      name: found.Name,
      options: readOptions(found.Options),
      internal: found.Internal,
      ...(plan4 && { plan4 }),
      ...(plan6 && { plan6 }),
      sinceMs: now(),
    };
    store.putNetwork(record);
    log.info(
      { network: found.Name },
      "restored a network from Docker that was missing in overlayd's records",
    );
    return record;
  }

  async #resolve(id: string): Promise<NetworkDefinition> {
    const { store, networks, scope } = this.#deps;
    const record = store.networks.get(id) ?? (await this.adopt(id));
    if (record === undefined) throw unknown(id);
    const known = record.overlay && networks.find(record.overlay.id);
    if (known !== undefined) return known;
    const name = await this.#nameOf(record);
    // DeleteNetwork may have arrived while Docker was asked for the name. Then nothing must be created.
    const asked = store.networks.get(id);
    if (asked === undefined) throw unknown(id);
    const existing = networks.find(name);
    if (existing !== undefined) refuseDifferences(asked, existing, scope);
    const definition = existing ?? (await this.#create(asked, name));
    this.#reportNotRouted(asked, definition);
    // DeleteNetwork may have arrived meanwhile.
    const now = store.networks.get(id);
    if (now !== undefined) store.putNetwork({ ...now, overlay: snapshotOf(definition) });
    if (record.overlay === undefined) this.#reportWrongSubnets(record, definition);
    return definition;
  }

  /** Earlier versions don't know the label, so it refuses nothing. */
  #reportNotRouted({ hasRoutedLabel }: NetworkRecord, definition: NetworkDefinition): void {
    if (hasRoutedLabel !== true || optionOf(definition, 'routed')) return;
    this.#deps.log.warn(
      { network: definition.name },
      'this network is not routed, although its Docker label says so: run "overlayd networks update NAME --opt routed"',
    );
  }

  /** Docker got a subnet before the network's name was known, and shows that one permanently. */
  #reportWrongSubnets({ plan4, plan6 }: NetworkRecord, definition: NetworkDefinition): void {
    const { driverName, log } = this.#deps;
    const { name, subnet, subnet6 } = definition;
    const isWrong = (plan: AddressPlan | undefined, right: string | undefined): boolean =>
      plan?.isOurs === true && !plan.isGiven && right !== undefined && plan.cidr !== right;
    if (!isWrong(plan4, subnet) && !isWrong(plan6, subnet6)) return;
    const subnets = [subnet, plan6 && subnet6].flatMap((each) => each ?? []);
    log.warn(
      { network: name },
      `"docker network inspect" does not show the subnet of this network, which is ${subnets.join(' and ')}, and Docker refuses --ip. ` +
        `Its containers have correct addresses. To fix this, remove the Docker network and recreate it with: ${driverLine(driverName, name, subnets)}`,
    );
  }

  async #create(record: NetworkRecord, name: string): Promise<NetworkDefinition> {
    const { networks, scope } = this.#deps;
    checkHostGateway(name, record.options, record.internal);
    try {
      return await networks.create(this.#specOf(record, name));
    } catch (error) {
      // Another host created it at the same time with different options.
      const there = networks.find(name);
      if (there === undefined) throw error;
      refuseDifferences(record, there, scope);
      return there;
    }
  }

  async #nameOf(record: NetworkRecord): Promise<string> {
    const { docker, store } = this.#deps;
    if (record.options.name !== undefined) return record.options.name;
    if (record.overlay !== undefined) return record.overlay.name;
    if (record.name !== undefined) return readName(record.name);
    const found = await docker?.network(record.id).catch((error: unknown) => {
      if (isAbsent(error)) return undefined;
      throw error;
    });
    if (found === undefined) {
      throw new OverlaydError(
        'OVL_DOCKER_NAME',
        `overlayd cannot determine the name of Docker network ${record.id.slice(0, 12)}`,
        {
          hint: "Set Docker's socket with --docker-socket, or create the network with --opt name=NAME.",
        },
      );
    }
    const now = store.networks.get(record.id);
    const hasRoutedLabel = optionOf({ labels: found.Labels }, 'routed');
    if (now !== undefined) store.putNetwork({ ...now, name: found.Name, hasRoutedLabel });
    return readName(found.Name);
  }

  #specOf(record: NetworkRecord, name: string): NetworkSpec {
    const { overlay, options, internal } = record;
    const given = overlay ?? options;
    const { hostGateway, routed = isRoutedByLabel(record) } = given;
    const labels = {
      [DOCKER_LABEL]: 'true',
      ...(hostGateway !== false && idleLabels(overlay?.idleGateway ?? plannedIdle(record))),
      ...optionLabels({ ...given, routed }),
    };
    // It existed before, so it is created with the same settings.
    if (overlay !== undefined) return { ...settingsOf(overlay), labels };
    const { vni, mtu, encrypted } = options;
    const plan4 = this.#unused(record, 4);
    const plan6 = this.#unused(record, 6);
    const [gateway, gateway6] = [plan4, plan6].map((plan) =>
      hostGateway === false && plan?.isGatewayGiven !== true ? undefined : plan?.gateway,
    );
    return {
      name,
      labels,
      ...(plan4 && { subnet: plan4.cidr }),
      ...(plan6 && { subnet6: plan6.cidr }),
      ...(gateway !== undefined && { gateway }),
      ...(gateway6 !== undefined && { gateway6 }),
      ...(vni !== undefined && { vni }),
      ...(mtu !== undefined && { mtu }),
      ...(encrypted !== undefined && { encrypted }),
      ...(internal && { internal }),
    };
  }

  /** The proposed subnet belongs to another network of the cluster, so a new one is chosen. */
  #unused({ plan4, plan6 }: NetworkRecord, family: 4 | 6): AddressPlan | undefined {
    const { networks, store, rng } = this.#deps;
    const plan = family === 4 ? plan4 : plan6;
    if (plan === undefined || plan.isGiven) return plan;
    const known = networks.list().flatMap((other) => subnetOf(other, family) ?? []);
    if (!known.includes(plan.cidr)) return plan;
    // Without a requested subnet only an IPv4 one is chosen, avoiding existing routes.
    if (plan6 === undefined) return undefined;
    const pools = Array.from(store.pools.values(), ({ cidr }) => cidr);
    const cidr = freeSubnet(family, [...known, ...pools], rng);
    if (cidr !== undefined) return { ...plan, cidr, gateway: firstAddress(cidr) };
    throw refused(
      'OVL_DOCKER_POOLS',
      'no free subnet is left for the network',
      'Specify a subnet with --subnet.',
    );
  }
}

function unknown(id: string): OverlaydError {
  return new OverlaydError(
    'OVL_DOCKER_NETWORK',
    `Docker network ${id.slice(0, 12)} is not known to overlayd`,
    { hint: 'Remove it and create it again.' },
  );
}

function snapshotOf(definition: NetworkDefinition): Snapshot {
  return {
    id: definition.id,
    ...settingsOf(definition),
    idleGateway: idleOf(definition),
    ...optionsOf(definition),
  };
}

/** What it takes to create the network again, but for its labels. */
function settingsOf(network: NetworkDefinition | Snapshot) {
  const { name, vni, subnet, subnet6, gateway, gateway6, mtu, encrypted, internal } = network;
  return {
    name,
    vni,
    mtu,
    encrypted,
    internal,
    ...(subnet !== undefined && { subnet }),
    ...(subnet6 !== undefined && { subnet6 }),
    ...(gateway !== undefined && { gateway }),
    ...(gateway6 !== undefined && { gateway6 }),
  };
}

function isRoutedByLabel(record: NetworkRecord): boolean {
  const { hasRoutedLabel, internal, options } = record;
  return hasRoutedLabel === true && !internal && !hasOwnGateway(record) && options.hostGateway !== false;
}
