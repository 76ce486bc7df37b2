/**
 * Tells the interface watch which interfaces the data path's ports have on this host, and how overlayd has
 * set them up.
 */
import type { Unwatch } from '../../platform/base/signal.ts';
import { HOST_END_MTU } from '../../platform/io/tap/endpoint-veth.ts';
import { interfaceIndex, interfaceMac } from '../../platform/io/ifreq.ts';
import { ISOLATED_GROUP } from '../../platform/io/tap/tap-isolation.ts';
import { endpointAlias } from '../../platform/io/tap/tap-ownership.ts';
import { HOST_END_MAC, vethFilters } from '../../platform/io/bpf/veth-filters.ts';
import type { Dataplane, PortInterface } from '../dataplane/dataplane.ts';
import type { InterfaceWatch } from './interface-watch.ts';
import type { OwnInterface } from './restore.ts';

type Ports = Pick<Dataplane, 'portInterfaces' | 'portInterfaceChanges' | 'taps' | 'hostLink'>;

export function watchPorts(dataplane: Ports, watch: Pick<InterfaceWatch, 'add' | 'forget'>): Unwatch {
  const byPort = new Map<number, readonly OwnInterface[]>();
  const set = (port: number, onHost: PortInterface | undefined): void => {
    for (const { index } of byPort.get(port) ?? []) watch.forget(index);
    byPort.delete(port);
    if (onHost === undefined) return;
    const interfaces = interfacesOf(dataplane, port, onHost);
    byPort.set(port, interfaces);
    for (const own of interfaces) watch.add(own);
  };
  for (const [port, onHost] of dataplane.portInterfaces) set(port, onHost);
  return dataplane.portInterfaceChanges.watch(({ port, after }) => set(port, after));
}

function interfacesOf(
  { taps, hostLink }: Ports,
  port: number,
  { kind, name, index }: PortInterface,
): OwnInterface[] {
  const mtu = (): number | undefined => taps.get(port)?.mtu;
  if (kind === 'tap') {
    const alias = port === hostLink.port && { alias: endpointAlias(name) };
    return [{ index, name, kind: 'tun', port, mtu, ...alias, filters: [] }];
  }
  const tapName = taps.get(port)?.name ?? '';
  const tap = interfaceIndex(tapName);
  // The data path reports a TAP that has just been deleted.
  if (tap === undefined) return [];
  const filters = vethFilters({ hostEnd: index, tap });
  const joined = (self: number, other: number): Omit<OwnInterface, 'name' | 'kind' | 'mtu'> => ({
    index: self,
    port,
    group: ISOLATED_GROUP,
    alias: endpointAlias(tapName),
    filters: filters.filter(({ ifindex }) => ifindex === self),
    fallback: other,
  });
  return [
    { ...joined(index, tap), name, kind: 'veth', mtu: () => HOST_END_MTU, mac: HOST_END_MAC },
    { ...joined(tap, index), name: tapName, kind: 'tun', mtu, mac: interfaceMac(tapName) },
  ];
}
