/**
 * Turns on IP forwarding when a network first needs it, and remembers that until the next boot. For these
 * address families, the isolation table keeps the host from routing between its other networks (rules.ts).
 * Forwarding that was already on is the operator's or another program's, and is not restricted.
 *
 * Docker sets the policy of iptables' FORWARD chain to DROP instead. That would also cut off the bridges of
 * runtimes that write their rules to nftables, as Podman does.
 */
import { statSync } from 'node:fs';
import { z } from 'zod';
import { addressOf } from '../../../../proto/prefix.ts';
import { bootId } from '../../../platform/base/boot-id.ts';
import { wallMs } from '../../../platform/base/clock.ts';
import type { Log } from '../../../platform/base/log.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import { isHostEnd } from '../../../platform/io/tap/endpoint-veth.ts';
import type { Link } from '../../../platform/io/netlink/links.ts';
import { ISOLATED_GROUP } from '../../../platform/io/tap/tap-isolation.ts';
import { kernelUptimeMs } from '../../../platform/io/time-namespace.ts';
import { StateFile, intactEntries } from '../../../platform/store/state-file.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';
import { ipv6DefaultDevices, localRoutes } from '../../networks/subnets/local-routes.ts';
import {
  checkForwardingIsWritable,
  isDeviceForwarding,
  isForwarding,
  keepAdvertisements,
  writeForwarding,
} from '../kernel-settings.ts';
import { internalBridges } from './bridges.ts';

const guardedSchema = z.object({
  family: z.literal([4, 6]),
  /** The interfaces that forwarded packets before, by a setting of their own. */
  routers: z.array(z.string()),
});
export type GuardedFamily = z.infer<typeof guardedSchema>;

const fileSchema = z.object({ boot: z.string(), families: z.array(guardedSchema) });

const FORMAT: StateFormat<z.infer<typeof fileSchema> | undefined> = {
  name: 'ip-forwarding.json',
  subject: 'the record of IP forwarding',
  schema: fileSchema,
  empty: undefined,
  writing: 'required',
  ifDamaged: 'ignore',
  salvage,
  consequence:
    'if it is of this boot, this host does not route between its other networks. On a router, delete it and restart overlayd',
};

/**
 * The file exists only if overlayd has turned on forwarding. Unless that was before the last boot, all
 * forwarding therefore stays restricted.
 */
function salvage(text: string, path: string): z.infer<typeof fileSchema> | undefined {
  const boot = bootId();
  const writtenMs = statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (!text.includes(boot) && writtenMs < wallMs() - kernelUptimeMs()) return undefined;
  const intact = intactEntries(text, guardedSchema);
  const families = ([4, 6] as const)
    .filter((family) => isForwarding(family))
    .map((family) => intact.find((each) => each.family === family) ?? { family, routers: [] });
  return { boot, families };
}

export class IpForwarding {
  readonly #file: StateFile<z.infer<typeof fileSchema> | undefined>;
  #guarded: readonly GuardedFamily[];

  constructor(stateDir: string, log?: Log) {
    this.#file = new StateFile(stateDir, FORMAT, log);
    const stored = this.#file.read();
    this.#guarded = stored?.boot === bootId() ? stored.families : [];
  }

  /** The families for which overlayd has turned forwarding on. */
  get guarded(): readonly GuardedFamily[] {
    return this.#guarded;
  }

  /** `syncTable` must write the rules for `guarded`, or throw. Forwarding stays off if this throws. */
  turnOn(family: 4 | 6, links: readonly Link[], syncTable: () => void): void {
    checkForwardingIsWritable(family);
    const others = this.#guarded.filter((each) => each.family !== family);
    const routers = links.flatMap(({ name }) => (isDeviceForwarding(name, family) ? name : []));
    this.#save([...others, { family, routers }]);
    try {
      syncTable();
      if (family === 6) keepAdvertisements(advertisedDevices(links));
      writeForwarding(family, true);
    } catch (error) {
      this.#save(others);
      throw error;
    }
  }

  /**
   * Turns forwarding off again, before the rules are removed. It stays on for a family that a bridge of
   * containers or virtual machines uses, because their runtime would have turned it on too. Throws if a
   * setting cannot be written.
   */
  release(links: readonly Link[]): void {
    if (this.#guarded.length === 0) return;
    const bridges = internalBridges(links, new Set());
    const used = localRoutes().flatMap(({ cidr, device }) =>
      bridges.includes(device) ? ipFamily(addressOf(cidr)) : [],
    );
    for (const { family, routers } of this.#guarded) {
      const present = routers.filter((router) => links.some(({ name }) => name === router));
      if (!used.includes(family)) writeForwarding(family, false, present);
    }
    this.#save([]);
  }

  #save(families: GuardedFamily[]): void {
    if (families.length === 0) this.#file.remove();
    else this.#file.write({ boot: bootId(), families });
    this.#guarded = families;
  }
}

/**
 * The interfaces that must keep accepting router advertisements. An uplink may not have received its first
 * one yet.
 */
function advertisedDevices(links: readonly Link[]): string[] {
  const uplinks = ipv6DefaultDevices();
  const bridges = internalBridges(links, new Set(uplinks));
  // An isolated TAP gets advertisements only after the operator has asked for them. On other TAPs,
  // accept_ra=2 would mean that request.
  const leadsToContainers = (link: Link): boolean =>
    (link.tap !== undefined && link.group !== ISOLATED_GROUP) ||
    isHostEnd(link) ||
    bridges.includes(link.name);
  return links.flatMap((link) => (uplinks.includes(link.name) || !leadsToContainers(link) ? link.name : []));
}
