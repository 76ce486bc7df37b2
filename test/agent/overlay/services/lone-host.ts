/** The address options of services on a host that hears no claims, in the subnet 10.0.0.0/16. */
import type { ServicesOptions } from '../../../../agent/overlay/services/feature.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { parseBlock } from '../../../../proto/ipam/block.ts';
import { serviceBlockOf } from '../../../../proto/ipam/service-block.ts';
import { addressText } from '../../../../proto/prefix.ts';
import { Candidates } from '../../../../proto/services/address.ts';

export function spaceOf(subnet: string) {
  const { block, family } = parseBlock(subnet)!;
  return { family, block: serviceBlockOf(block)!, reserved: [] };
}

const SPACE = spaceOf('10.0.0.0/16');
const spacesOf = () => [SPACE];

export const LONE_HOST = {
  self: 'a',
  state: { records: () => [], interested: () => ['a'], put: () => undefined, delete: () => undefined },
  spacesOf,
  isTaken: () => false,
  isComplete: () => true,
  formerClients: () => new Set<string>(),
  blocks: { spacesOf, setVirtual: () => undefined, changed: new Signal() },
  recordsChanged: new Signal() as ServicesOptions['recordsChanged'],
};

/** The virtual IP of a name, if `position` other names or containers have its earlier candidates. */
export function addressOf(name: string, position = 0): string {
  return addressText(new Candidates(SPACE.block, name).at(position), 4);
}
