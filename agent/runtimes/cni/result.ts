/** The result of a CNI ADD (specification 1.1, section 5), and its comparison with the attachment for CHECK. */
import type { Attachment } from '../attachments/schemas.ts';
import type { CniConfig } from './messages.ts';

/** Adds the attachment to the result of the previous plugin in the list, if there is one. */
export function resultOf(attachment: Attachment, { cniVersion, prevResult, dns }: CniConfig): object {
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
  return {
    ...prevResult,
    cniVersion,
    interfaces: [...earlierInterfaces, { name, mac, sandbox, ...(cniVersion === '1.1.0' && { mtu }) }],
    ips: [...(prevResult?.ips ?? []), ...ips],
    // Runtimes read a route without `gw` as a route via the gateway, so the on-link routes of services are not listed.
    routes: [...(prevResult?.routes ?? []), ...defaultRoutes],
    dns: { ...dns, nameservers: dns?.nameservers ?? attachment.dns.servers },
  };
}

/** The addresses that the runtime expects on the interface, and that the attachment does not have. */
export function missingAddresses(attachment: Attachment, { prevResult }: CniConfig): string[] {
  const index = prevResult?.interfaces?.findIndex(
    ({ name, sandbox }) => name === attachment.interface && Boolean(sandbox),
  );
  return (prevResult?.ips ?? [])
    .filter((ip) => ip.interface === index && !attachment.addresses.some(({ cidr }) => cidr === ip.address))
    .map(({ address }) => address);
}
