/**
 * Members of services that Docker does not run: virtual machines and other namespaces on a network's TAP of this host. An operator names
 * them; they keep their names over restarts.
 */
import { z } from 'zod';
import { ALIASES_MAX } from '../../proto/state/values/aliases.ts';
import type { ForwardingView } from '../../proto/view/forwarding.ts';
import { macText } from '../../proto/state/values/mac.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { canonicalIp } from '../config/address.ts';
import type { Networks } from '../networks/interface.ts';
import { StateFile, listUnder } from '../store/state-file.ts';
import type { StateFormat } from '../store/state-file.ts';

export const GUESTS_MAX = 1_024;
const NAME = /^[a-z0-9]([a-z0-9_.-]{0,61}[a-z0-9])?$/;

const guestSchema = z.object({
  /** Id. */
  network: z.string(),
  mac: z.string(),
  ip: z.string(),
  name: z.string(),
  services: z.array(z.string()),
});
type Guest = z.infer<typeof guestSchema>;

const GUESTS_FILE: StateFormat<readonly Guest[]> = {
  name: 'guests.json',
  subject: 'the backends that were added with "overlayd services join"',
  ...listUnder('guests', z.array(guestSchema).max(GUESTS_MAX)),
  writing: 'durable',
  ifDamaged: 'set-aside',
  failsOnReadError: true,
  consequence: 'add them again',
};

export interface GuestsOptions {
  readonly self: string;
  readonly stateDir: string;
  readonly view: Pick<ForwardingView, 'ipOwner'>;
  readonly networks: Pick<Networks, 'describeMac'>;
  /** Those that this host takes part in. */
  readonly joined: () => readonly { readonly id: string; readonly name: string; readonly vni: number }[];
  readonly log: Pick<Log, 'error'>;
}

export class Guests {
  readonly #options: GuestsOptions;
  readonly #file: StateFile<readonly Guest[]>;
  #guests: readonly Guest[];

  constructor(options: GuestsOptions) {
    this.#options = options;
    this.#file = new StateFile(options.stateDir, GUESTS_FILE, options.log);
    this.#guests = this.#file.read();
    this.announce();
  }

  /** To all hosts; again where networks have changed. */
  announce(): void {
    for (const guest of this.#guests) this.#describe(guest, true);
  }

  /** `as`: the machine's own name; default: its address with dashes. Throws OverlaydError. */
  join(service: string, address: string, as?: string): void {
    const [name, own] = [service.toLowerCase(), as?.toLowerCase()];
    for (const each of [name, own ?? name])
      if (!NAME.test(each))
        throw usage(`${JSON.stringify(each)} is no name: letters, digits, dashes and dots`);
    const { network, mac, ip } = this.#find(address);
    const before = this.#guests.find((guest) => guest.network === network && guest.mac === mac);
    const services = [...new Set([...(before?.services ?? []), name])];
    const guest = { network, mac, ip, name: own ?? before?.name ?? ip.replaceAll(/[.:]+/g, '-'), services };
    if (before === undefined && this.#guests.length >= GUESTS_MAX)
      throw new OverlaydError('OVL_SERVICE_MEMBERS', `this host names at most ${GUESTS_MAX} machines`);
    if (services.length > ALIASES_MAX)
      throw new OverlaydError('OVL_SERVICE_MEMBERS', `a machine can join at most ${ALIASES_MAX} services`);
    this.#keep([...this.#guests.filter((each) => each !== before), guest]);
    this.#describe(guest, true);
  }

  /** Throws OverlaydError. */
  leave(service: string, address: string): void {
    const name = service.toLowerCase();
    const ip = canonicalIp(address);
    const guest = this.#guests.find((each) => each.ip === ip && each.services.includes(name));
    if (guest === undefined)
      throw new OverlaydError('OVL_SERVICE_MEMBERS', `${address} has not joined ${service} on this host`, {
        exitCode: 5,
      });
    const left = { ...guest, services: guest.services.filter((each) => each !== name) };
    this.#keep(
      this.#guests.flatMap((each) => (each !== guest ? each : left.services.length > 0 ? left : [])),
    );
    this.#describe(left, left.services.length > 0);
  }

  #keep(guests: readonly Guest[]): void {
    this.#file.write(guests);
    this.#guests = guests;
  }

  #describe({ network, mac, ip, name, services }: Guest, isMember: boolean): void {
    if (!this.#options.joined().some(({ id }) => id === network)) return;
    const role = { health: 'running', isLabelled: true, isRoundRobin: false } as const;
    const info = isMember ? { ips: [ip], name, aliases: services, role } : { ips: [ip] };
    this.#options.networks.describeMac(network, mac, info);
  }

  #find(address: string): Pick<Guest, 'network' | 'mac' | 'ip'> {
    const ip = canonicalIp(address);
    if (ip === undefined) throw usage(`${JSON.stringify(address)} is no address`);
    for (const { id, vni } of this.#options.joined()) {
      const owner = this.#options.view.ipOwner(vni, ip);
      if (owner?.owner === this.#options.self) return { network: id, mac: macText(owner.mac), ip };
    }
    throw new OverlaydError('OVL_SERVICE_MEMBERS', `no machine on this host has ${ip}`, {
      hint: 'Run this on its host, after it has sent something. "overlayd fdb" lists what is known.',
      exitCode: 5,
    });
  }
}

function usage(message: string): OverlaydError {
  return new OverlaydError('OVL_USAGE', message, { exitCode: 2 });
}
