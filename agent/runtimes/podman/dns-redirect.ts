/**
 * The nftables table, in a container's network namespace, that sends the queries for aardvark-dns to the
 * gateway of one attachment. The queries get the attachment's source address, by which overlayd's resolver
 * knows the container.
 *
 * The table belongs to no socket, because a socket would keep the namespace alive. It therefore outlives the
 * daemon, and queries wait during a restart like those that are sent to the gateway directly.
 */
import { ipToBytes } from '../../../proto/address.ts';
import { DNS_PORT } from '../../../proto/names/message.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { attributeOf } from '../../platform/io/netlink/netlink.ts';
import {
  DESTINATION_PORT,
  REGISTER,
  constant,
  equals,
  expression,
  hasPort,
  loadAddress,
  newChain,
  tableRemoval,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../platform/io/netfilter/nft-rules.ts';
import { NFT_HOOK, nftChange, nftCommitOn, nftU32 } from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../platform/io/netfilter/nft-ruleset.ts';
import { netlinkError } from '../../platform/io/system-error.ts';

// Netlink attributes and their values: NFTA_NAT_* and NFTA_REJECT_* in nf_tables.h.
const NAT = { type: 1, family: 2, addressRegister: 3 } as const;
const REJECT = { type: 1, code: 2 } as const;
const NFT_NAT_DNAT = 1;
const [NFT_REJECT_ICMPX_UNREACH, NFT_REJECT_ICMPX_PORT_UNREACH] = [2, 1];
const NFPROTO = { 4: 2, 6: 10 } as const;
const PRIORITY = { dnat: -100, filter: 0, snat: 100 } as const;

export interface Redirect {
  /** The addresses of aardvark-dns. An empty list removes the table. */
  readonly servers: readonly string[];
  /** The addresses at which overlayd answers, at most one for each address family. */
  readonly gateways: readonly string[];
}

/** Replaces the attachment's table atomically. Throws OverlaydError. */
export function setRedirect(netlink: number, attachment: string, redirect: Redirect): void {
  const table: NftTable = { family: 'inet', table: `overlayd-dns-${attachment.slice(0, 12)}` };
  const additions = [
    nftChange('newTable', table),
    ...chainsOf(redirect).flatMap((chain) => newChain(table, chain)),
  ];
  const error = nftCommitOn(netlink, [
    ...tableRemoval(table),
    ...(redirect.servers.length > 0 ? additions : []),
  ]);
  if (error !== undefined)
    throw netlinkError('OVL_NAMES', 'cannot write nftables rules in the container', error);
}

function chainsOf({ servers, gateways }: Redirect): NewChain[] {
  const gatewayFor = (server: string): string | undefined =>
    gateways.find((gateway) => ipFamily(gateway) === ipFamily(server));
  const chains: NewChain[] = [
    {
      name: 'queries',
      base: { type: 'nat', hook: NFT_HOOK.output, priority: PRIORITY.dnat },
      rules: servers.flatMap((server) => {
        const gateway = gatewayFor(server);
        return gateway === undefined ? [] : forQueriesTo(server, dnat(gateway));
      }),
    },
    {
      name: 'source',
      base: { type: 'nat', hook: NFT_HOOK.postrouting, priority: PRIORITY.snat },
      rules: gateways.flatMap((gateway) => forQueriesTo(gateway, [expression('masq', [])])),
    },
    // NAT cannot change the address family. A client whose query is rejected asks its next server at once.
    {
      name: 'other-family',
      base: { type: 'filter', hook: NFT_HOOK.output, priority: PRIORITY.filter },
      rules: servers.flatMap((server) =>
        gatewayFor(server) === undefined ? forQueriesTo(server, [reject()]) : [],
      ),
    },
  ];
  return chains.filter(({ rules }) => rules.length > 0);
}

function forQueriesTo(address: string, action: readonly Uint8Array[]): Uint8Array[][] {
  return [PROTOCOL_NUMBERS.udp, PROTOCOL_NUMBERS.tcp].map((protocol) => [
    ...loadAddress(ipFamily(address), 'destination'),
    equals(ipToBytes(address)!),
    ...hasPort(protocol, DESTINATION_PORT, DNS_PORT),
    ...action,
  ]);
}

function dnat(address: string): Uint8Array[] {
  return [
    constant(ipToBytes(address)!),
    expression('nat', [
      nftU32(NAT.type, NFT_NAT_DNAT),
      nftU32(NAT.family, NFPROTO[ipFamily(address)]),
      nftU32(NAT.addressRegister, REGISTER),
    ]),
  ];
}

function reject(): Uint8Array {
  return expression('reject', [
    nftU32(REJECT.type, NFT_REJECT_ICMPX_UNREACH),
    attributeOf(REJECT.code, Uint8Array.of(NFT_REJECT_ICMPX_PORT_UNREACH)),
  ]);
}
