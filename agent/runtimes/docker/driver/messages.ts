/**
 * Schemas of Docker's calls to network and IPAM drivers, one for each message, as recorded from a real
 * engine. Several fields may be null instead of empty. Unknown fields belong to later versions and are
 * ignored.
 */
import { z } from 'zod';
import { PROTOCOL_NAMES } from '../../../platform/base/ip-protocols.ts';

/** Docker's IDs are 64 hex digits, swarm's 25 letters and digits. */
const id = z.string().regex(/^[A-Za-z0-9]{1,64}$/, 'expected an ID');
const short = z.string().max(256);
const optionMap = z
  .record(short, z.unknown())
  .nullish()
  .transform((value) => value ?? {});
const textMap = z
  .record(short, short)
  .nullish()
  .transform((value) => value ?? {});

export const requestPoolSchema = z.object({
  AddressSpace: short.default(''),
  Pool: short.default(''),
  SubPool: short.default(''),
  Options: textMap,
  V6: z.boolean().default(false),
});
export const releasePoolSchema = z.object({ PoolID: short });
export const requestAddressSchema = z.object({
  PoolID: short,
  Address: short.default(''),
  Options: textMap,
});
export const releaseAddressSchema = z.object({ PoolID: short, Address: short });

const poolDataSchema = z.object({
  AddressSpace: short.default(''),
  Pool: short,
  /** With prefix length. */
  Gateway: short.nullish().transform((value) => value ?? ''),
  AuxAddresses: textMap,
});
export type PoolData = z.infer<typeof poolDataSchema>;
const poolList = z
  .array(poolDataSchema)
  .max(16)
  .nullish()
  .transform((value) => value ?? []);

export const createNetworkSchema = z.object({
  NetworkID: id,
  Options: optionMap,
  IPv4Data: poolList,
  IPv6Data: poolList,
});
/** Swarm's request to allocate a network. Its driver options are not nested. */
export const allocateNetworkSchema = z.object({
  NetworkID: id,
  Options: textMap,
  IPv4Data: poolList,
  IPv6Data: poolList,
});
export const networkSchema = z.object({ NetworkID: id });

const nullable = short.nullish().transform((value) => value ?? '');
export const createEndpointSchema = z.object({
  NetworkID: id,
  EndpointID: id,
  Interface: z
    .object({ Address: nullable, AddressIPv6: nullable, MacAddress: nullable })
    .nullish()
    .transform((value) => value ?? { Address: '', AddressIPv6: '', MacAddress: '' }),
  Options: optionMap,
});
const port = z.int().min(0).max(65_535);
/** A port that the user wants published (`-p`). */
const portMappingSchema = z
  .object({
    Proto: z.union([z.literal(6), z.literal(17), z.literal(132)]),
    Port: port.min(1),
    /** Empty: all addresses. */
    HostIP: nullable,
    /** 0: any free port. */
    HostPort: port.default(0),
    HostPortEnd: port.default(0),
  })
  .transform(({ Proto, Port, HostIP, HostPort, HostPortEnd }) => ({
    protocol: PROTOCOL_NAMES[Proto],
    port: Port,
    ...(HostIP !== '' && { hostIp: HostIP }),
    hostPort: HostPort,
    /** One port of this range is to be taken. */
    hostPortEnd: Math.max(HostPort, HostPortEnd),
  }));
/** Docker gives all ports of the container each time. */
const PORT_MAP = 'com.docker.network.portmap';
/** True if different networks provide the container's IPv4 and IPv6 gateways. */
const NO_PROXY_6_TO_4 = 'com.docker.network.driver.private.no_proxy_6to4';
const portOptions = z
  .object({
    [PORT_MAP]: z.array(portMappingSchema).max(65_536).nullish(),
    [NO_PROXY_6_TO_4]: z.unknown().optional(),
  })
  .nullish()
  .transform((value) => ({ ports: value?.[PORT_MAP] ?? [], isSplit: value?.[NO_PROXY_6_TO_4] === true }));

export const joinSchema = z.object({
  NetworkID: id,
  EndpointID: id,
  SandboxKey: z.string().min(1).max(4096),
  Options: portOptions.catch({ ports: [], isSplit: false }),
});
export const connectivitySchema = z.object({ NetworkID: id, EndpointID: id, Options: portOptions });
export const endpointSchema = z.object({ NetworkID: id, EndpointID: id });
export const anySchema = z.unknown();
