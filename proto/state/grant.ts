/**
 * The networks that a worker may use. An admission, a demotion or a checkpoint carries the grant.
 *
 *   networks: text, with "*" or the names with commas between them
 *   grant:    networks · stamp varint
 *
 * A grant has its own stamp, which a repeated admission copies. A host that repeats an outdated admission
 * therefore does not widen a list that another host has narrowed.
 */
import { WireError } from '../bytes.ts';
import type { ByteReader, ByteWriter } from '../bytes.ts';
import { nextStamp } from '../stamp.ts';

/** Names, so that a grant survives the recreation of a network. They are sorted. */
export type GrantedNetworks = 'all' | readonly string[];

export interface Grant {
  readonly networks: GrantedNetworks;
  readonly stamp: number;
}

/** A session of the packet core has room for this many VNIs. */
export const GRANTED_MAX = 16;
/** An admission must fit one record. */
export const GRANTED_MAX_BYTES = 512;
export const NO_NETWORKS: Grant = { networks: [], stamp: 0 };
const NETWORK_NAME = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;

export const networksText = (networks: GrantedNetworks): string =>
  networks === 'all' ? '*' : networks.join();

export const isValidList = (names: readonly string[]): boolean =>
  names.length <= GRANTED_MAX &&
  names.join().length <= GRANTED_MAX_BYTES &&
  names.every((name) => NETWORK_NAME.test(name));

/** `undefined` stands for an administrator. */
export const includesNetwork = (networks: GrantedNetworks | undefined, name: string): boolean =>
  networks === undefined || networks === 'all' || networks.includes(name);

/** The later grant wins. With equal stamps the shorter list does, so no stamp can prevent a narrowing. */
export function isLaterGrant(one: Grant, other: Grant): boolean {
  const size = ({ networks }: Grant): number => (networks === 'all' ? GRANTED_MAX + 1 : networks.length);
  const order = one.stamp - other.stamp || size(other) - size(one);
  return order === 0 ? networksText(one.networks) < networksText(other.networks) : order > 0;
}

export function nextGrant(networks: GrantedNetworks, wallMs: number, before: Grant | undefined): Grant {
  return { networks, stamp: nextStamp(wallMs, before?.stamp) };
}

/** Throws WireError. */
export function readNetworks(r: ByteReader): GrantedNetworks {
  const text = r.text(GRANTED_MAX_BYTES);
  if (text === '*') return 'all';
  const names = text === '' ? [] : text.split(',');
  if (!isValidList(names)) throw new WireError('list of networks');
  return names;
}

/** Throws WireError. */
export const readGrant = (r: ByteReader): Grant => ({ networks: readNetworks(r), stamp: r.varint() });

export const writeGrant = (out: ByteWriter, { networks, stamp }: Grant): ByteWriter =>
  out.text(networksText(networks)).varint(stamp);
