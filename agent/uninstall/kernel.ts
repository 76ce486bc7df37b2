/**
 * Removes what outlives the daemon in the kernel: TAPs, veth pairs and the vxlan device with their addresses,
 * routes and filters, routing rules, iptables chains, and the nftables tables.
 */
import { reasonOf } from '../platform/base/reason.ts';
import { removeCacheFilter } from '../datapath/fast-path/cache-filters.ts';
import { isTrialLink } from '../datapath/fast-path/trial.ts';
import { DEVICE, deleteDevice } from '../datapath/fast-path/tunnel/device.ts';
import { fastPathTable } from '../cluster/underlay/path-tables.ts';
import { syncBypassRules } from '../overlay/gateway/bypass-rules.ts';
import { Firewall } from '../overlay/gateway/firewall.ts';
import { IpForwarding } from '../overlay/gateway/isolation/forwarding.ts';
import { isolationTable } from '../overlay/gateway/isolation/table.ts';
import { clientTable } from '../overlay/gateway/client-table.ts';
import { meshTable } from '../overlay/gateway/mesh-table.ts';
import { variantsWithOwnChains } from '../overlay/gateway/variants.ts';
import { isHostEnd } from '../platform/io/tap/endpoint-veth.ts';
import { describeHolders, tapHolders } from '../platform/io/holders.ts';
import { deleteLink, listLinks } from '../platform/io/netlink/links.ts';
import type { Link } from '../platform/io/netlink/links.ts';
import { removeLeftoverTap } from '../platform/io/tap/tap.ts';
import { childMacs } from '../platform/io/tap/tap-macs.ts';
import { isOwnTap } from '../platform/io/tap/tap-ownership.ts';

/** The TAPs that overlayd created on this host. Throws OverlaydError. */
export function ownTaps(): Link[] {
  return listLinks().filter(isOwnTap);
}

/**
 * Describes how something other than Docker, such as a virtual machine, uses the TAP; undefined if nothing
 * does.
 */
export function tapUsage({ name, index, master }: Link): string | undefined {
  const bridge = listLinks().find((link) => link.index === master);
  if (bridge !== undefined) return `The interface ${name} is a port of ${bridge.name}.`;
  const count = childMacs(index)?.length ?? 0;
  if (count === 0) return undefined;
  return `The interface ${name} has ${count} macvlan interface${count === 1 ? '' : 's'} on it.`;
}

/**
 * Tries every step, and returns one line for each thing that remains. The state in `stateDir` tells whether
 * overlayd has turned on IP forwarding. Throws OverlaydError.
 */
export async function clearKernel(stateDir?: string): Promise<string[]> {
  const taps = ownTaps();
  for (const { name } of taps) {
    // All daemons of a host use the same chains, and one may run in a container or as a managed plugin.
    const holder = describeHolders(tapHolders(name));
    if (holder !== undefined)
      return [`The interfaces and firewall rules of overlayd remain, because ${holder} still uses ${name}.`];
  }
  const problems: string[] = [];
  const attempt = async (what: string, remove: () => void | Promise<void>): Promise<void> => {
    try {
      await remove();
    } catch (error) {
      problems.push(`Cannot remove ${what}, which remains until the next boot: ${reasonOf(error)}`);
    }
  };
  await attempt(`the interface ${DEVICE}`, deleteDevice);
  // The rules keep outsiders out of the networks, so they are removed after the routes.
  for (const { name } of taps) await attempt(`the interface ${name}`, () => removeLeftoverTap(name));
  for (const link of listLinks().filter((each) => isHostEnd(each) || isTrialLink(each)))
    await attempt(`the interface ${link.name}`, () => deleteLink(link));
  // A TAP that the operator created stays.
  for (const { name, index } of listLinks().filter(({ tap }) => tap !== undefined))
    await attempt(`the fast path filter of ${name}`, () => removeCacheFilter(index, 'egress'));
  for (const family of [4, 6] as const) {
    await attempt(
      `the IPv${family} policy routing of overlayd`,
      () => void syncBypassRules(undefined, family, []),
    );
    await attempt(`the IPv${family} firewall of overlayd`, () => removeChains(family));
    await attempt(`the IPv${family} nftables table "overlayd-mesh"`, () => meshTable(family).remove());
    await attempt(`the IPv${family} nftables table "overlayd-clients"`, () => clientTable(family).remove());
  }
  if (stateDir !== undefined)
    await attempt('IP forwarding', () => new IpForwarding(stateDir).release(listLinks()));
  await attempt('the nftables table "inet overlayd"', () => isolationTable().remove());
  await attempt('the nftables table "inet overlayd-vx"', () => fastPathTable().remove());
  return problems;
}

async function removeChains(family: 4 | 6): Promise<void> {
  if (variantsWithOwnChains(family).length === 0) return;
  const firewall = new Firewall(family);
  await firewall.sync([]);
  if (firewall.leftover !== undefined) throw firewall.leftover.error;
}
