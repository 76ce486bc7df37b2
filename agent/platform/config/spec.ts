/**
 * Parses the comma-separated text of `--network` and `--static-peer` into the structure used in the file.
 *
 *   SPEC = name=NAME,vni=N[,subnet=CIDR]...[,gateway=IP]...[,ip-range=CIDR][,tap=IFNAME][,mtu=N]
 *          [,encrypted[=true|false]][,host-gateway[=true|false]]
 *   PEER = IP,network=NAME[,mac=MAC]...
 *
 * Only the grammar is checked here, the values by the schema. Throws SyntaxError with a user-readable
 * message.
 */
import { didYouMean } from './nearest.ts';
import { networkSchema } from './schema.ts';

/** Keys that a specification may repeat, and the list that collects their values in the file format. */
export const PLURALS: Readonly<Record<string, string>> = { subnet: 'subnets', gateway: 'gateways' };
const NETWORK_KEYS = Object.keys(networkSchema.shape).filter((key) => !Object.values(PLURALS).includes(key));
export const NUMBERS = new Set(['vni', 'mtu']);
const YES = ['1', 'true', 'yes', 'on'];
const NO = ['0', 'false', 'no', 'off'];

/** Fields of a spec, before validation. */
export type SpecFields = Record<string, unknown>;

export function parseNetworkSpec(spec: string): SpecFields {
  const fields: SpecFields = {};
  for (const part of spec.split(',')) {
    const [key, value] = keyAndValue(part, spec);
    if (!NETWORK_KEYS.includes(key)) {
      throw new SyntaxError(`unknown key "${key}" in "${spec}"${didYouMean(key, NETWORK_KEYS)}`);
    }
    const plural = PLURALS[key];
    if (plural !== undefined && value !== undefined && key in fields) {
      fields[plural] = [...((fields[plural] as string[] | undefined) ?? []), value];
      continue;
    }
    if (key in fields) throw new SyntaxError(`"${key}" is given twice in "${spec}"`);
    if (key === 'encrypted' || key === 'host-gateway') {
      fields[key] = switchOf(value ?? true);
    } else if (value === undefined) {
      throw new SyntaxError(`"${key}" needs a value in "${spec}": ${key}=…`);
    } else {
      fields[key] = NUMBERS.has(key) ? numberIfDigits(value) : value;
    }
  }
  for (const key of ['name', 'vni']) {
    if (!(key in fields)) throw new SyntaxError(`"${key}" is missing in "${spec}"`);
  }
  return fields;
}

export function parseStaticPeer(spec: string): SpecFields {
  const [ip, ...parts] = spec.split(',');
  const macs: string[] = [];
  let network: string | undefined;
  for (const part of parts) {
    const [key, value] = keyAndValue(part, spec);
    if (key !== 'network' && key !== 'mac') {
      throw new SyntaxError(`unknown key "${key}" in "${spec}"${didYouMean(key, ['network', 'mac'])}`);
    }
    if (value === undefined) throw new SyntaxError(`"${key}" needs a value in "${spec}": ${key}=…`);
    if (key === 'mac') {
      macs.push(value);
    } else {
      if (network !== undefined) throw new SyntaxError(`"network" is given twice in "${spec}"`);
      network = value;
    }
  }
  if (ip === undefined || ip === '' || ip.includes('=')) {
    throw new SyntaxError(`"${spec}" does not start with an IP address`);
  }
  if (network === undefined) throw new SyntaxError(`"network" is missing in "${spec}"`);
  return { ip, network, ...(macs.length > 0 && { macs }) };
}

/** Converts digits to a number. Other text is left for the schema, whose error names the key. */
export function numberIfDigits(text: string): number | string {
  return /^\d{1,15}$/.test(text) ? Number(text) : text;
}

/** Converts the words for yes and no to a boolean. Other values are left for the schema. */
export function switchOf(value: unknown): unknown {
  const word = String(value).toLowerCase();
  if (YES.includes(word)) return true;
  return NO.includes(word) ? false : value;
}

function keyAndValue(part: string, spec: string): [key: string, value: string | undefined] {
  if (part.trim() === '') throw new SyntaxError(`an empty part in "${spec}"`);
  const equals = part.indexOf('=');
  if (equals === -1) return [part.trim(), undefined];
  return [part.slice(0, equals).trim(), part.slice(equals + 1).trim()];
}
