/**
 * Which network a host refers to by a VNI. Two networks that got the same VNI on two sides of a partition
 * stay separate.
 *
 * Hosts identify the network by the id in their interest record, or by a network in their configuration.
 * Configured networks with the same VNI exchange traffic whatever their names are. Hosts that don't specify a
 * network use any one with the VNI.
 */
import { WireError } from '../bytes.ts';
import { decodeInterest } from '../state/values/interest.ts';
import type { VniResolver } from '../view/rows.ts';
import type { NetworkResolution } from './resolve.ts';

/** The networks that exist only in configurations share this identity. */
const CONFIGURED = 'configured';

export function vniResolverOf(resolution: NetworkResolution): VniResolver {
  // A network that has lost its name to another one still has its VNI and its containers.
  const { networks: withName, apart: withoutName } = resolution;
  const identityById = new Map<string, string>();
  const identityByHostAndVni = new Map<string, string>();

  for (const network of [...withName, ...withoutName]) {
    const { id, aliases, value, definers: configuringHosts } = network;
    const isCreatedAtRunTime = network.made !== undefined;
    const identity = isCreatedAtRunTime ? id : CONFIGURED;

    for (const knownId of [id, ...aliases]) identityById.set(knownId, identity);
    for (const host of configuringHosts) identityByHostAndVni.set(`${host} ${value.vni}`, identity);
  }

  return (vni, host, interest) => {
    const id = idIn(interest);
    if (id === undefined) return identityByHostAndVni.get(`${host} ${vni}`);

    // An id without a known definition counts as a network of its own until the definition arrives.
    return identityById.get(id) ?? id;
  };
}

function idIn(interest: Uint8Array): string | undefined {
  try {
    return decodeInterest(interest).id;
  } catch (error) {
    if (!(error instanceof WireError)) throw error;
    return undefined;
  }
}
