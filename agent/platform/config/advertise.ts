/**
 * The option `advertise-addr`: an address of this host, an interface, a subnet, or the public address that
 * 1:1 NAT maps to this host.
 *
 * Only a public address is taken for NAT. A private address that this host lacks more likely belongs to a VPN
 * that is not up yet, and binding another address in its place would send the traffic of containers past the
 * VPN.
 */
import { cidrContains } from '../../../proto/prefix.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import { OverlaydError } from '../base/errors.ts';
import { setting } from '../base/setting.ts';
import type { AddressPlace } from '../store/underlay-file.ts';
import { ADVERTISE_VALUES, canonicalIp, ipFamily, isPrivateIp, parseAdvertise } from './address.ts';
import { interfaceOf, interfaceWith, ownAddresses, resumeAddress, underlayAddresses } from './own-address.ts';
import type { RunConfig } from './run-config.ts';
import type { Machine } from './underlay.ts';

export type Advertised = Pick<RunConfig, 'advertiseAddr' | 'advertiseFrom' | 'publicAddr'>;

/** The flag of `init`, `join` and `claim-state`. */
const GIVEN = '--advertise-addr';

/** The addresses of an earlier run. */
export interface AdvertisedBefore {
  readonly local?: AddressPlace | undefined;
  readonly publicAddr?: AddressPlace | undefined;
}

/** The local address in the result may be missing on this host. Throws OverlaydError. */
export async function resolveAdvertise(
  option: string,
  machine: Machine,
  before: AdvertisedBefore,
  name = setting('advertise-addr'),
): Promise<Advertised> {
  if (canonicalIp(option) === undefined) return resolveSelector(option, machine, before, name);
  const isLocal =
    interfaceWith(machine, option) !== undefined ||
    option === before.local?.ip ||
    (await machine.owns(option));
  if (isLocal || isPrivateIp(option)) return { advertiseAddr: option };
  const { local } = before;
  const advertiseAddr =
    local !== undefined && before.publicAddr?.ip === option
      ? await resumeAddress(machine, local, [])
      : ((await machine.sourceTo(option)) ?? (await machine.defaultAddress(ipFamily(option))));
  const interfaceName = advertiseAddr && (interfaceWith(machine, advertiseAddr) ?? local?.interfaceName);
  if (advertiseAddr === undefined || interfaceName === undefined)
    throw notLocal(`${option} is not an address of this machine, and no route leads to it`, machine, name);
  return { advertiseAddr, advertiseFrom: interfaceName, publicAddr: { ip: option, interfaceName } };
}

/** Resolves the value that a command was given. Throws OverlaydError unless this host can use it now. */
export async function resolveGivenAdvertise(
  text: string,
  machine: Machine,
  before: AdvertisedBefore = {},
): Promise<Advertised & { readonly advertiseOption: string }> {
  const advertiseOption = parseAdvertise(text);
  if (advertiseOption === undefined) {
    const message = `${GIVEN}: expected ${ADVERTISE_VALUES}, got ${JSON.stringify(text)}`;
    throw new OverlaydError('OVL_USAGE', message, { exitCode: 2 });
  }
  const advertised = await resolveAdvertise(advertiseOption, machine, before, GIVEN);
  if (interfaceWith(machine, advertised.advertiseAddr) === undefined)
    throw notLocal(
      `${advertised.advertiseAddr} is not an address of this machine, or its interface is down`,
      machine,
      GIVEN,
    );
  return { ...advertised, advertiseOption };
}

/** The addresses of this host on an interface or in a subnet, IPv4 first. */
export function selectAddresses(machine: Machine, selector: string): string[] {
  return underlayAddresses(machine)
    .filter((local) => isSelected(selector, { ip: local.ip, interfaceName: interfaceOf(local) }))
    .map(({ ip }) => ip)
    .sort((a, b) => ipFamily(a) - ipFamily(b));
}

/**
 * A public address stays valid while the local address stays on its interface. A stand-in stays valid on any.
 */
export function publicAddrFor(
  machine: Machine,
  ip: string,
  publicAddr: AddressPlace | undefined,
): AddressPlace | undefined {
  if (publicAddr === undefined || publicAddr.ip === ip || ipFamily(publicAddr.ip) !== ipFamily(ip))
    return undefined;
  if (isStandIn(publicAddr.ip)) return publicAddr;
  const { interfaceName } = publicAddr;
  return (interfaceWith(machine, ip) ?? interfaceName) === interfaceName ? publicAddr : undefined;
}

/** The addresses that other hosts are told. A data path address of its own is not translated. */
export function announcedAddresses({
  advertiseAddr,
  dataPathAddr,
  publicAddr,
}: Pick<RunConfig, 'advertiseAddr' | 'dataPathAddr' | 'publicAddr'>): { gossip: string; data: string } {
  const gossip = publicAddr?.ip ?? advertiseAddr;
  return { gossip, data: dataPathAddr === advertiseAddr ? gossip : dataPathAddr };
}

/** Whether this host announces a stand-in, because it is behind a port-translating router. */
export function isBehindRouter({ publicAddr }: Pick<RunConfig, 'publicAddr'>): boolean {
  return publicAddr !== undefined && isStandIn(publicAddr.ip);
}

/**
 * Whether the operator has named the announced address itself, so that this host must not learn another one.
 */
export function isAnnouncedFixed({ advertiseOption }: Pick<RunConfig, 'advertiseOption'>): boolean {
  return advertiseOption !== undefined && canonicalIp(advertiseOption) !== undefined;
}

export function notLocal(message: string, machine: Machine, name = setting('advertise-addr')): OverlaydError {
  return new OverlaydError('OVL_ADDR_NOT_LOCAL', message, {
    hint: `Set ${name} to an address, interface or subnet of this host, or to its public address behind 1:1 NAT; ${ownAddresses(machine)}.`,
    exitCode: 2,
  });
}

/** An earlier address is kept while it matches, and is awaited while nothing else matches. */
function resolveSelector(
  selector: string,
  machine: Machine,
  before: AdvertisedBefore,
  name: string,
): Advertised {
  const former =
    before.local !== undefined && isSelected(selector, before.local) ? before.local.ip : undefined;
  const found = selectAddresses(machine, selector).filter(
    (ip) => former === undefined || ipFamily(ip) === ipFamily(former),
  );
  const advertiseAddr = found.find((ip) => ip === former) ?? found[0] ?? former;
  if (advertiseAddr === undefined) {
    const where = selector.includes('/') ? 'in the subnet' : 'on the interface';
    throw notLocal(`this machine has no address ${where} ${selector}`, machine, name);
  }
  const publicAddr = publicAddrFor(machine, advertiseAddr, before.publicAddr);
  return { advertiseAddr, advertiseFrom: selector, publicAddr };
}

function isSelected(selector: string, { ip, interfaceName }: AddressPlace): boolean {
  return selector.includes('/') ? cidrContains(selector, ip) : interfaceName === selector;
}
