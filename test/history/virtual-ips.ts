/** Checks the promise about virtual IPs (docs/internals/promises.md) against what clients have resolved. */
import { cidrContains } from '../../proto/prefix.ts';
import { mayShareAddresses } from './exceptions.ts';
import type { Daemon, Host } from './host.ts';
import { SPREAD_MS } from './knowledge.ts';
import type { Process } from './process.ts';
import { Broken, prefixOf } from './promises.ts';
import type { Container, World } from './world.ts';

/** A response that a running container has got, and may use at any time. */
interface Lookup {
  readonly client: Container;
  readonly name: string;
  readonly ip: string;
  readonly vni: number;
  readonly atMs: number;
  readonly process: Process | undefined;
  isStored: boolean;
}

/** The daemon stores its virtual IPs this soon, even on the slowest simulated disk. */
const STORE_MAX_MS = 3_000;

const isConnected = ({ host, netns }: Container): boolean => host.machine.interfaceIn(netns) !== undefined;
const blockOf = (network: string): string => `${prefixOf(network)}.128/26`;
const vniOn = (daemon: Daemon, network: string): number | undefined =>
  daemon.networks.open.joined.vniOf(network);

/** The response to a client's query for each service of the network. */
function responsesOn(daemon: Daemon, network: string): Record<string, string> {
  const names = [...daemon.services.of(vniOn(daemon, network) ?? -1).keys()].sort();
  return Object.fromEntries(
    names.map((name) => [name, daemon.services.resolve(network, name, 'subnet')!.join()]),
  );
}

export class VirtualIps {
  readonly #world: World;
  #lookups: Lookup[] = [];

  constructor(world: World) {
    this.#world = world;
  }

  /** Lets the container resolve all services of its network, and returns the responses. */
  async resolve(client: Container): Promise<Record<string, string>> {
    const { host, network } = client;
    const responses = (await this.#world.read(host, (daemon) => responsesOn(daemon, network.name))) ?? {};
    const vni = host.daemon && vniOn(host.daemon, network.name);
    if (vni === undefined) return {};

    const moment = { client, vni, atMs: this.#world.scheduler.now, process: host.process, isStored: false };
    for (const [name, ip] of Object.entries(responses))
      if (host.daemon!.services.nameOf(vni, ip) !== undefined) this.#lookups.push({ ...moment, name, ip });
    return responses;
  }

  /** Call when a container has started. It keeps its address, but must not get a virtual IP by chance. */
  noteStart(container: Container): void {
    const { knowledge, scheduler } = this.#world;
    const { host, network, attachment, fixedIp } = container;
    const taken = this.#lookups.find(
      ({ client, ip, atMs }) =>
        ip === attachment!.ip &&
        client.network === network &&
        scheduler.now - atMs > SPREAD_MS &&
        knowledge.areInContact(host.name, client.host.name) &&
        !mayShareAddresses(container.exceptions, host, client.host),
    );
    if (taken !== undefined && fixedIp === undefined)
      throw new Broken('virtual', `${container.name} has got ${taken.ip}, the virtual IP of ${taken.name}`);
  }

  /** Call at each check. */
  checkLookups(): void {
    const { now } = this.#world.scheduler;
    this.#lookups = this.#lookups.filter((lookup) => !this.#isOver(lookup));

    for (const lookup of this.#lookups) {
      const { client, name, ip, vni } = lookup;
      const { daemon, process } = client.host;
      lookup.isStored ||= process === lookup.process && now - lookup.atMs >= STORE_MAX_MS;
      if (daemon !== undefined && vniOn(daemon, client.network.name) === vni)
        if (daemon.services.nameOf(vni, ip) !== name)
          throw new Broken('virtual', `${ip} no longer leads ${client.name} to ${name}`);
    }
  }

  /** Call when the cluster has been whole for the deadline. */
  async checkAgreement(): Promise<void> {
    const { hosts, containers, blocks } = this.#world;
    // Until 0.10.0: the source of 0.8.0, which some histories run, has other virtual IPs.
    if (hosts.some(({ daemon }) => !('nameOf' in daemon!.services))) return;

    const idOf = ({ host, network }: Container) =>
      host.daemon!.networks.open.definitions.find(network.id)?.id;
    const connected = containers.filter((each) => isConnected(each) && idOf(each) !== undefined);

    for (const users of Map.groupBy(connected, idOf).values()) {
      const { name: network } = users[0]!.network;
      const ranges = blocks.filter((block) => users.some((user) => user.network === block.network));
      const isFree = (ip: string): boolean =>
        cidrContains(blockOf(network), ip) &&
        users.every(({ attachment }) => attachment!.ip !== ip) &&
        !ranges.some(({ name }) => cidrContains(name, ip));

      let first: readonly [Host, string] | undefined;
      for (const host of new Set(users.map((user) => user.host))) {
        const responses = (await this.#world.read(host, (daemon) => responsesOn(daemon, network)))!;
        const text = JSON.stringify(responses);
        first ??= [host, text];
        if (text !== first[1])
          throw new Broken('virtual', `${host.name} has ${text}, and ${first[0].name} has ${first[1]}`);

        const ips = Object.values(responses);
        if (!ips.every(isFree) || new Set(ips).size < ips.length)
          throw new Broken('virtual', `${host.name} has ${text}, which are not all free`);
      }
    }
  }

  /** The promise ends with the client, or when a container has the address or asks for it. */
  #isOver({ client, ip, process, isStored }: Lookup): boolean {
    const { containers } = this.#world;
    const isLost = client.host.process !== process && !isStored;
    const isTaken = containers.some(
      ({ network, attachment, fixedIp }) =>
        network.name === client.network.name && (attachment?.ip ?? fixedIp) === ip,
    );
    return isLost || isTaken || !containers.includes(client) || !isConnected(client);
  }
}
