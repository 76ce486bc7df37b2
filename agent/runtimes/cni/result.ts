/** The result of a CNI ADD (specification 1.1, section 5), and what CHECK expects because of it. */
import { addressOf } from '../../../proto/prefix.ts';
import type { Expectation } from '../attachments/interface.ts';
import type { Attachment } from '../attachments/schemas.ts';
import type { CniConfig, CniResult } from './messages.ts';

const DEFAULT_ROUTES = ['0.0.0.0/0', '::/0'];

/** Adds the attachment to the result of the previous plugin in the list, if there is one. */
export function resultOf(attachment: Attachment, { cniVersion, prevResult, dns }: CniConfig): CniResult {
  const earlierInterfaces = prevResult?.interfaces ?? [];
  const { interface: name, mac, mtu, netns: sandbox, addresses } = attachment;
  const ips = addresses.map(({ cidr, gateway }) => ({
    // Version 1.0.0 removed this field.
    ...(cniVersion.startsWith('0.') && { version: cidr.includes(':') ? '6' : '4' }),
    address: cidr,
    gateway,
    interface: earlierInterfaces.length,
  }));
  const defaultRoutes = addresses.flatMap(({ cidr, gateway }) =>
    gateway === undefined ? [] : { dst: cidr.includes(':') ? '::/0' : '0.0.0.0/0', gw: gateway },
  );
  const nameservers = [...attachment.dns.servers, ...(prevResult?.dns?.nameservers ?? [])];
  return {
    ...prevResult,
    cniVersion,
    interfaces: [...earlierInterfaces, { name, mac, sandbox, ...(cniVersion === '1.1.0' && { mtu }) }],
    ips: [...(prevResult?.ips ?? []), ...ips],
    routes: [...(prevResult?.routes ?? []), ...defaultRoutes],
    dns: { ...prevResult?.dns, ...dns, nameservers: dns?.nameservers ?? [...new Set(nameservers)] },
  };
}

/**
 * The parts of the attachment that the result of the whole list still has. A later plugin may have removed or
 * changed some, or added its own, which that plugin checks.
 */
export function expectationOf(attachment: Attachment, netns: string, config: CniConfig): Expectation {
  const { interfaces, ips, routes } = config.prevResult ?? resultOf(attachment, config);
  const index = interfaces?.findIndex(
    ({ name, sandbox }) => name === attachment.interface && Boolean(sandbox),
  );
  const listed = (ips ?? []).filter((ip) => ip.interface === index).map(({ address }) => address);
  const kept = attachment.addresses.filter(({ cidr }) => listed.includes(cidr));
  const defaultRoutes = (routes ?? []).filter(({ dst }) => DEFAULT_ROUTES.includes(dst));
  return {
    netns,
    mac: interfaces?.[index ?? -1]?.mac?.toLowerCase() || attachment.mac,
    // Without any of the attachment's addresses, the result describes an earlier attachment or a replaced
    // address.
    ips: (kept.length > 0 ? kept.map(({ cidr }) => cidr) : listed).map(addressOf),
    gateways: kept.flatMap(({ gateway }) => defaultRoutes.find(({ gw }) => gw === gateway)?.gw ?? []),
  };
}
