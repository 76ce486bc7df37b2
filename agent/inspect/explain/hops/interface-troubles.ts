/** Adds the state of a container's interfaces in the kernel to the result of a hop. */
import type { Trouble } from '../../../datapath/repair/interface-watch.ts';
import type { Directory, Endpoint } from '../directory.ts';
import { TEXT_MAX } from '../schemas.ts';
import type { HopResult } from '../schemas.ts';
import type { HopContext } from './hop.ts';

const FIX = 'Run "overlayd doctor" on that host, and follow its finding about this interface.';

/**
 * Adds what the kernel does to the packet at the interfaces of a container on this host, which the core
 * cannot know.
 */
export function through(
  context: HopContext,
  directory: Directory,
  endpoint: Endpoint,
  result: HopResult,
): HopResult {
  const port = endpoint.isLost ? undefined : directory.portOf(endpoint);
  return port === undefined ? result : withInterfaceTroubles(result, context.interfaces.troubles(port));
}

/**
 * overlayd cannot know what another program's filter does with the packet, so such a filter is only a remark.
 */
function withInterfaceTroubles(result: HopResult, troubles: readonly Trouble[]): HopResult {
  const { leg } = result;
  if (leg.cause !== undefined) return result;

  const broken = troubles.find(({ isCutOff }) => isCutOff);
  if (broken !== undefined) {
    const { host, network } = leg;
    const detail = `The interface ${broken.name} was changed, and cannot be repaired: ${broken.failure?.message}.`;
    const cause = { cause: 'interface-broken', detail: detail.slice(0, TEXT_MAX), fix: FIX };
    return { leg: { host, ...(network !== undefined && { network }), outcome: 'dropped', ...cause } };
  }

  const preceded = troubles.find(({ lacksFallback }) => lacksFallback) ?? troubles[0];
  const filter = preceded?.foreign[0];
  if (preceded === undefined || filter === undefined) return result;

  const effect = preceded.lacksFallback
    ? 'The packet is lost if it accepts or drops it'
    : 'It may drop the packet';
  const remark = `On ${preceded.name}, ${filter.label} of another program runs first. ${effect}.`;
  const detail = [leg.detail ?? [], remark].flat().join(' ').slice(0, TEXT_MAX);
  return { ...result, leg: { ...leg, detail } };
}
