/**
 * The record with a container's policy names (table 21, scope = VNI, key = MAC):
 *
 *   u8 n · n × (u8 kind, varint length, UTF-8)
 *
 * The kinds are numbered as in KINDS, from 1. Readers skip names of other kinds, and ignore bytes after the
 * last name. The record counts only while its owner also has the winning endpoint record of the MAC.
 */
import { ByteReader, ByteWriter, WireError, encodeText } from '../bytes.ts';
import { TABLE } from '../state/interface.ts';
import type { StateNode } from '../state/interface.ts';
import { macKeyHex } from '../state/values/mac.ts';
import type { PolicyNames } from './declared.ts';
import { NAME_MAX, policyName, projectName } from './rules.ts';

/** In the order of their numbers on the wire. The first ones are kept if not all names fit. */
const KINDS = ['pod', 'compose', 'service', 'container', 'groups', 'project'] as const;
type Kind = (typeof KINDS)[number];
type Entry = readonly [kind: Kind, name: string];

/** A record of this size fits a packet even with the longest host name. */
const VALUE_MAX_BYTES = 768;
/** A name's kind and length. */
const ENTRY_HEADER_BYTES = 3;

function entriesOf(names: PolicyNames): Entry[] {
  return KINDS.flatMap((kind) => [names[kind] ?? []].flat().map((name): Entry => [kind, name]));
}

function namesOf(entries: readonly Entry[]): PolicyNames {
  const names: { -readonly [K in Kind]?: PolicyNames[K] } = {};
  for (const [kind, name] of entries) {
    if (kind === 'pod' || kind === 'groups') names[kind] = [...(names[kind] ?? []), name];
    else names[kind] = name;
  }
  return names;
}

/**
 * The names in the form that rules use, without those that no rule can contain or that do not fit the record.
 */
export function announcedNames(names: PolicyNames): PolicyNames {
  let room = VALUE_MAX_BYTES - 1;
  const kept: Entry[] = [];
  for (const [kind, given] of entriesOf(names)) {
    const name = kind === 'pod' ? given : kind === 'project' ? projectName(given) : policyName(given);
    const size = encodeText(name ?? '').length;
    if (name === undefined || size > NAME_MAX || ENTRY_HEADER_BYTES + size > room) continue;
    room -= ENTRY_HEADER_BYTES + size;
    kept.push([kind, name]);
  }
  return namesOf(kept);
}

/** The key under which the set of a pod is indexed. No written name has a colon. */
export function podKey(name: string): string {
  return `pod:${name}`;
}

/** The keys of the sets that a container with these names is in. */
export function keysOf(names: PolicyNames): string[] {
  const keys = entriesOf({ ...names, project: undefined }).flatMap(([kind, name]) =>
    kind === 'pod' ? podKey(name) : (policyName(name) ?? []),
  );
  return [...new Set([...keys, ...qualifiedNames(names)])];
}

/** The names of a container that begin with its Compose project. */
export function qualifiedNames({ project, compose }: PolicyNames): string[] {
  if (project === undefined || compose === undefined) return [];
  return [compose, '*'].map((name) => `${project}/${name}`.toLowerCase());
}

/** Takes the result of `announcedNames`. Returns undefined if there is no name. */
export function encodeNames(names: PolicyNames): Uint8Array | undefined {
  const entries = entriesOf(names);
  if (entries.length === 0) return undefined;
  const out = new ByteWriter(64).u8(entries.length);
  for (const [kind, name] of entries) out.u8(KINDS.indexOf(kind) + 1).text(name);
  return out.finish();
}

/** Throws WireError. */
export function decodeNames(value: Uint8Array): PolicyNames {
  const r = new ByteReader(value);
  const entries = Array.from({ length: r.u8() }, () => [KINDS[r.u8() - 1], r.text(VALUE_MAX_BYTES)] as const);
  return namesOf(entries.filter((entry): entry is Entry => entry[0] !== undefined));
}

/** The names that a host announces for a MAC. A malformed record counts as missing. */
export function readNames(
  source: Pick<StateNode, 'claims'>,
  { vni, mac, owner }: { readonly vni: number; readonly mac: number; readonly owner: string },
): PolicyNames | undefined {
  const claim = source.claims(vni, TABLE.policyNames, macKeyHex(mac)).find((each) => each.owner === owner);
  try {
    return claim && decodeNames(claim.value);
  } catch (error) {
    if (error instanceof WireError) return undefined;
    throw error;
  }
}
