/**
 * The name that a container wants for its interface. The protocol has no field for it, only for a prefix, behind which Docker puts the
 * first free number: names that end in 0 can be had.
 */
import type { Log } from '../../../platform/base/log.ts';

const OPTION = 'com.docker.network.endpoint.ifname';

/** Undefined: Docker's usual name. */
export function interfacePrefix(options: Readonly<Record<string, unknown>>, log: Log): string | undefined {
  const wanted = options[OPTION];
  if (typeof wanted !== 'string' || wanted === '') return undefined;
  const [, prefix] = /^([A-Za-z][\w.-]{0,13})0$/.exec(wanted) ?? [];
  if (prefix === undefined)
    log.warn(
      {},
      `an interface on an overlayd network cannot be named "${wanted}": use a name that ends in 0, such as lan0`,
    );
  return prefix;
}
