/**
 * The adapter behind `overlayd services join`. It makes virtual machines and other network namespaces on a
 * network's TAP of this host backends of services. Each machine is a shared endpoint.
 */
import { SAME_HOST } from '../../../proto/services/preference.ts';
import { ALIASES_MAX } from '../../../proto/state/values/aliases.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { macText } from '../../../proto/state/values/mac.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { canonicalIp } from '../../platform/config/address.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoints, NewEndpoint } from '../../overlay/endpoints/endpoints.ts';
import { preferenceOf } from '../../overlay/endpoints/service-role.ts';

const RUNTIME = 'manual';
const MACHINES_MAX = 1_024;
const NAME = /^[a-z0-9]([a-z0-9_.-]{0,61}[a-z0-9])?$/;

interface Row {
  /** The ID of the network. */
  readonly network: string;
  readonly mac: string;
  readonly ip: string;
  readonly name: string;
  services: string[];
  readonly prefer?: string | undefined;
}

export interface MachinesOptions {
  readonly self: string;
  readonly endpoints: Pick<Endpoints, 'list' | 'create' | 'remove'>;
  readonly view: Pick<ForwardingView, 'ipOwner'>;
  /** The networks that this host is attached to. */
  readonly joined: () => readonly { readonly id: string; readonly name: string; readonly vni: number }[];
  /** Throws OverlaydError unless this host may use the network of this name. */
  readonly checkUse: (name: string) => void;
}

export class Machines {
  readonly #options: MachinesOptions;

  constructor(options: MachinesOptions) {
    this.#options = options;
  }

  /**
   * `as` is the machine's own name; the default is its address with dashes. A machine that joins again keeps
   * its name and its preference, unless they are given. Throws OverlaydError.
   */
  join(service: string, address: string, as?: string, prefer?: string): Promise<unknown> {
    const [name, own] = [service.toLowerCase(), as?.toLowerCase()];
    for (const each of [name, own ?? name])
      if (!NAME.test(each))
        throw usage(`${JSON.stringify(each)} is not a valid name: use letters, digits, dashes and dots`);
    const { network, mac, ip } = this.#find(address);
    const rows = this.#rows();
    const before = rows.find((row) => row.network === network && row.mac === mac);
    const services = [...new Set([...(before?.services ?? []), name])];
    const row = { network, mac, ip, name: own ?? before?.name ?? ip.replaceAll(/[.:]+/g, '-'), services };
    if (before === undefined && rows.length >= MACHINES_MAX)
      throw new OverlaydError(
        'OVL_SERVICE_MEMBERS',
        `at most ${MACHINES_MAX} machines of this host can join services`,
      );
    if (services.length > ALIASES_MAX)
      throw new OverlaydError('OVL_SERVICE_MEMBERS', `a machine can join at most ${ALIASES_MAX} services`);
    return this.#options.endpoints.create(endpointOf({ ...row, prefer: prefer ?? before?.prefer }));
  }

  /** Throws OverlaydError. */
  leave(service: string, address: string): Promise<unknown> {
    const { endpoints } = this.#options;
    const name = service.toLowerCase();
    const ip = canonicalIp(address);
    const row = this.#rows().find((each) => each.ip === ip && each.services.includes(name));
    if (row === undefined)
      throw new OverlaydError('OVL_SERVICE_MEMBERS', `${address} has not joined ${service} on this host`, {
        exitCode: 5,
      });
    row.services = row.services.filter((each) => each !== name);
    const endpoint = endpointOf(row);
    return row.services.length > 0
      ? endpoints.create(endpoint)
      : endpoints.remove(endpoint.id, { isPresent: true });
  }

  #rows(): Row[] {
    return this.#options.endpoints
      .list()
      .flatMap((endpoint) => (endpoint.runtime === RUNTIME ? rowOf(endpoint) : []));
  }

  #find(address: string): Pick<Row, 'network' | 'mac' | 'ip'> {
    const ip = canonicalIp(address);
    if (ip === undefined) throw usage(`${JSON.stringify(address)} is not an IP address`);
    for (const { id, name, vni } of this.#options.joined()) {
      const owner = this.#options.view.ipOwner(vni, ip);
      if (owner?.owner !== this.#options.self) continue;
      this.#options.checkUse(name);
      return { network: id, mac: macText(owner.mac), ip };
    }
    throw new OverlaydError('OVL_SERVICE_MEMBERS', `no machine on this host has ${ip}`, {
      hint: 'Run this command on the host of the machine, after the machine has sent a packet. "overlayd fdb" lists the known addresses.',
      exitCode: 5,
    });
  }
}

function endpointOf({ network, mac, ip, name, services: aliases, prefer }: Row): NewEndpoint {
  const workload = {
    name,
    aliases,
    role: { health: 'running', isLabelled: true, isRoundRobin: false, ...preferenceOf(prefer) },
  } as const;
  const id = `${RUNTIME} ${network} ${mac}`;
  return { id, runtime: RUNTIME, network, runtimeNetwork: network, link: 'shared', mac, ips: [ip], workload };
}

function rowOf({ runtimeNetwork: network = '', mac, ips: [ip = ''], workload }: Endpoint): Row {
  const prefer = workload?.role?.prefersSameHost && SAME_HOST;
  return { network, mac, ip, name: workload?.name ?? '', services: [...(workload?.aliases ?? [])], prefer };
}

function usage(message: string): OverlaydError {
  return new OverlaydError('OVL_USAGE', message, { exitCode: 2 });
}
