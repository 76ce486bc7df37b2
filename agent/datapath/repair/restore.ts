/** Compares one of overlayd's interfaces with the kernel, and writes the settings and filters that differ. */
import { tcxPrograms } from '../../platform/io/bpf/bpf.ts';
import { setInterfaceMac, setInterfaceMtu, setInterfaceUp } from '../../platform/io/ifreq.ts';
import { renameLink, setLinkAlias, setLinkGroup } from '../../platform/io/netlink/links.ts';
import type { Link } from '../../platform/io/netlink/links.ts';
import { IPV6_MIN_MTU, ISOLATED_GROUP, removeLinkLocal } from '../../platform/io/tap/tap-isolation.ts';
import { isSameFilter, listFilters } from '../../platform/io/bpf/tc.ts';
import type { Direction, OwnFilter } from '../../platform/io/bpf/tc.ts';
import type { Fallback } from './fallbacks.ts';

/**
 * An interface as overlayd has set it up. It is always up. Settings that are left out belong to the operator.
 */
export interface OwnInterface {
  readonly index: number;
  readonly name: string;
  readonly kind: 'veth' | 'tun' | 'vxlan';
  /** The data path's port whose frames pass through the interface. */
  readonly port?: number;
  readonly mtu: () => number | undefined;
  readonly mac?: number | undefined;
  readonly group?: number;
  readonly alias?: string;
  /** The filters other than the cache filter. */
  readonly filters: readonly OwnFilter[];
  /** Set if the ingress filters must take every frame. */
  readonly fallback?: Fallback;
  readonly onDeleted?: () => void;
}

/** Another program's tc filter or tcx program that runs before one of overlayd's filters. */
export interface ForeignFilter {
  readonly direction: Direction;
  /** Such as "the tcx program 17". */
  readonly label: string;
}

export interface Restoration {
  /** The objects that were written, in words. */
  readonly restored: string[];
  readonly failures: { readonly error: Error; readonly filter?: OwnFilter }[];
  readonly foreign: ForeignFilter[];
}

/**
 * A failed step does not keep the others from running. Throws OverlaydError if the filters cannot be listed.
 */
export function restore(own: OwnInterface, filters: readonly OwnFilter[], link: Link): Restoration {
  const result: Restoration = { restored: [], failures: [], foreign: [] };
  const write = (object: string, step: () => void, filter?: OwnFilter): boolean => {
    try {
      step();
      result.restored.push(object);
      return true;
    } catch (error) {
      result.failures.push({ error: error as Error, ...(filter && { filter }) });
      return false;
    }
  };
  for (const direction of ['ingress', 'egress'] as const) {
    const expected = filters.filter((filter) => filter.direction === direction);
    if (expected.length === 0) continue;
    const listed = listFilters(own.index, direction);
    for (const filter of expected) {
      if (!listed.some((each) => isSameFilter(filter, each)))
        write(`the ${direction} filter ${filter.name}`, filter.attach, filter);
    }
    const last = Math.max(...expected.map(({ priority }) => priority));
    const labels = [
      ...tcxLabels(own.index, direction),
      ...listed
        .filter((each) => each.priority <= last && !expected.some((filter) => isSameFilter(filter, each)))
        .map(({ kind, priority }) => `the ${kind} filter with priority ${priority}`),
    ];
    for (const label of new Set(labels)) result.foreign.push({ direction, label });
  }
  restoreSettings(own, link, write);
  return result;
}

export function tcxLabels(index: number, direction: Direction): string[] {
  return tcxPrograms(index, direction).map((id) => `the tcx program ${id}`);
}

/** The interface is brought up last, so that no frame passes it before its filters are back. */
function restoreSettings(
  own: OwnInterface,
  link: Link,
  write: (object: string, step: () => void) => boolean,
): void {
  const { name, mac, group, alias } = own;
  const mtu = own.mtu();
  const isRenamed = link.name !== name;
  // The further steps find the interface by its name, which another interface may have taken.
  if (isRenamed && !write('the name', () => renameLink(link, name))) return;
  if (alias !== undefined && link.alias !== alias) write('the alias', () => setLinkAlias(link, alias));
  if (group !== undefined && link.group !== group) write('the group', () => setLinkGroup(link, group));
  if (mac !== undefined && link.mac !== mac) write('the MAC', () => setInterfaceMac(name, mac));
  if (mtu !== undefined && link.mtu !== mtu) {
    write('the MTU', () => {
      setInterfaceMtu(name, mtu);
      // An interface whose MTU was too small for IPv6 now has the kernel's defaults, and so a link-local
      // address.
      const mustHaveNone = alias !== undefined || link.group === ISOLATED_GROUP;
      if (mustHaveNone && (link.mtu ?? 0) < IPV6_MIN_MTU && mtu >= IPV6_MIN_MTU) removeLinkLocal(link);
    });
  }
  if (isRenamed || !link.isUp) write('the state "up"', () => setInterfaceUp(name));
}
