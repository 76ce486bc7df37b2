/**
 * Handles the name that a container wants for its interface, which Compose calls `interface_name`.
 *
 * Docker 29.8 and newer take the name from the driver's `DstName`. Older engines ignore that field, and
 * append the first free number to `DstPrefix`, so they can only give a name that ends in 0.
 */
import { quote } from '../../../../proto/policy/rules.ts';
import type { OverlaydError } from '../../../platform/base/errors.ts';
import type { Endpoint } from '../../../overlay/endpoints/endpoint.ts';
import { isOlder } from '../../engine-api/api.ts';
import { ignoredSetting } from '../../starts/refusals.ts';

export const NAME_OPTION = 'com.docker.network.endpoint.ifname';
/** The kernel's rule for names, in printable ASCII. It would replace "%d" with a number. */
const VALID_NAME = /^(?!(?:\.\.?|lo|all|default)$)[[!-~]--[\/:%]]{1,15}$/v;
const FIRST_WITH_ANY_NAME = '29.8';

export type EndpointOptions = Readonly<Record<string, unknown>>;

function nameIn(options: EndpointOptions): string | undefined {
  const name = options[NAME_OPTION];
  return typeof name === 'string' && name !== '' ? name : undefined;
}

const prefixOf = (name: string): string | undefined => /^(.+)0$/.exec(name)?.[1];

/** The fields of a new endpoint. Without a valid name, the interface gets Docker's usual one. */
export function interfaceNaming(options: EndpointOptions): Pick<Endpoint, 'wantedName' | 'interfacePrefix'> {
  const name = nameIn(options);
  if (name === undefined || !VALID_NAME.test(name)) return {};
  return { wantedName: name, interfacePrefix: prefixOf(name) };
}

/** The refusal of a name that the interface would not get. Rejects if `release` does. */
export async function ignoredName(
  options: EndpointOptions,
  subject: string,
  release: () => Promise<string>,
): Promise<OverlaydError | undefined> {
  const name = nameIn(options);
  if (name === undefined) return undefined;
  const what = `the interface of ${subject} cannot be named ${quote(name)}`;
  if (!VALID_NAME.test(name))
    return ignoredSetting(what, 'Use a name of up to 15 letters, digits and dashes, such as lan0.');
  if (prefixOf(name) !== undefined) return undefined;

  const version = await release();
  if (!isOlder(version, FIRST_WITH_ANY_NAME)) return undefined;
  return ignoredSetting(
    `${what}, because Docker ${version} does not let a network plugin choose the name`,
    `Use a name that ends in 0, such as lan0, or upgrade to Docker ${FIRST_WITH_ANY_NAME} or newer.`,
  );
}
