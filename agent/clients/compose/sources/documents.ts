/**
 * Extracts from the text of a Compose file what decides the `x-hosts` of its services, its `x-ssh`, and
 * the settings of its networks that Compose may omit.
 *
 * Compose has accepted the text before, so this file validates nothing.
 */
import { isAlias, isMap, isNode, isScalar, isSeq, parseAllDocuments } from 'yaml';
import type { Document, Node, YAMLError } from 'yaml';
import { placementError } from '../known-hosts.ts';
import { HOSTS_KEY, SIMILAR_KEY, SIMILAR_SSH_KEY, SSH_KEY } from '../project.ts';

/** The faults that leave the structure intact, and that Compose's parser tolerates. */
const HARMLESS = /^(?:Comments must be separated|Invalid escape sequence|Plain value cannot start)/;
const INDENTATION = ' '.repeat(64);

/** The tag `!reset` removes what earlier files have set, and `!override` replaces it. */
type Tag = 'reset' | 'override' | undefined;

/** One `x-hosts`. Its value is undefined after `!reset`. */
export interface HostsSetting {
  readonly value?: unknown;
}

export interface WrittenService {
  readonly name: string;
  readonly tag: Tag;
  readonly hosts: HostsSetting | undefined;
  readonly base: { readonly service: string; readonly file: string | undefined } | undefined;
}

export interface WrittenInclude {
  readonly paths: readonly string[];
  readonly directory: string | undefined;
  readonly envFiles: readonly string[];
}

/** One top-level `x-ssh`, or a key that resembles it. */
export interface WrittenSsh {
  readonly key: string;
  readonly tag: Tag;
  /** Undefined unless the value is a mapping. */
  readonly entries: readonly SshEntry[] | undefined;
}

interface SshEntry {
  readonly host: string;
  readonly isReset: boolean;
  /** Undefined unless the value is a text. */
  readonly destination: string | undefined;
}

interface WrittenNetwork {
  readonly key: string;
  readonly tag: Tag;
  /** False if the document resets `enable_ipv6`, and undefined if it does not mention that key. */
  readonly hasIpv6Key: boolean | undefined;
  /** The `ipam.options` of earlier files do not count. */
  readonly replacesOptions: boolean;
  /** A value is undefined after `!reset`. */
  readonly ipamOptions: readonly { readonly name: string; readonly value: string | undefined }[];
}

export interface WrittenDocument {
  readonly ssh: WrittenSsh | undefined;
  readonly hosts: HostsSetting | undefined;
  /** A top-level key that may be a misspelt `x-hosts`. */
  readonly similarKey: string | undefined;
  readonly includes: readonly WrittenInclude[];
  readonly servicesTag: Tag;
  readonly services: readonly WrittenService[];
  readonly networksTag: Tag;
  readonly networks: readonly WrittenNetwork[];
}

/** Compose merges the documents of one file like several files. Throws OverlaydError. */
export function readDocuments(file: string, text: string): WrittenDocument[] {
  return parseLeniently(file, text).map((document) => {
    const top = entriesOf(document, document.contents);
    const services = top.get('services');
    const networks = top.get('networks');
    return {
      ssh: sshIn(document, top),
      hosts: hostsIn(document, top),
      similarKey: top.keys().find((key) => key !== HOSTS_KEY && SIMILAR_KEY.test(key)),
      includes: itemsOf(document, top.get('include')).map((item) => includeOf(document, item, file)),
      servicesTag: tagOf(services),
      services: Array.from(entriesOf(document, services), ([name, node]) => serviceOf(document, name, node)),
      networksTag: tagOf(networks),
      networks: Array.from(entriesOf(document, networks), ([key, node]) => networkOf(document, key, node)),
    };
  });
}

/**
 * Unlike the YAML standard, Compose lets a quoted text, `[...]` or `{...}` continue on a line without
 * indentation. Such a line is indented here, which does not change its meaning.
 */
function parseLeniently(file: string, text: string): Document[] {
  const lines = text.split('\n');
  const indented = new Set<number>();
  for (;;) {
    const documents = parseAllDocuments(lines.join('\n'), { schema: 'failsafe', uniqueKeys: false });
    const error = documents.flatMap(({ errors }) => errors).find(({ message }) => !HARMLESS.test(message));
    if (error === undefined) return documents;

    const index = continuationOf(error, lines);
    if (index === undefined || indented.has(index)) {
      throw placementError(
        `cannot look for x-hosts in ${file}, because line ${error.linePos?.[0].line} is not standard YAML`,
        `Correct that line: ${error.message.replace(/ at line \d+[^]*/, '')}.`,
      );
    }
    lines[index] = INDENTATION + lines[index];
    indented.add(index);
  }
}

/** The index of the line that lacks indentation, if that is the error. */
function continuationOf({ message, linePos }: YAMLError, lines: readonly string[]): number | undefined {
  const number = linePos?.[0].line ?? 0;
  if (message.includes('must be sufficiently indented')) return number - 1;
  if (!message.startsWith('Missing closing')) return undefined;
  const next = lines.findIndex((line, index) => index >= number && line.trim() !== '');
  return next < 0 ? undefined : next;
}

function serviceOf(document: Document, name: string, node: Node | undefined): WrittenService {
  const keys = entriesOf(document, node);
  const base = keys.get('extends');
  const baseKeys = entriesOf(document, base);
  const service = textOf(base) ?? textOf(baseKeys.get('service'));
  return {
    name,
    tag: tagOf(node),
    hosts: hostsIn(document, keys),
    base: service === undefined ? undefined : { service, file: textOf(baseKeys.get('file')) },
  };
}

function networkOf(document: Document, key: string, node: Node | undefined): WrittenNetwork {
  const keys = entriesOf(document, node);
  const ipam = keys.get('ipam');
  const options = entriesOf(document, ipam).get('options');
  return {
    key,
    tag: tagOf(node),
    hasIpv6Key: keys.has('enable_ipv6') ? textOf(keys.get('enable_ipv6')) !== undefined : undefined,
    replacesOptions: (tagOf(ipam) ?? tagOf(options)) !== undefined,
    ipamOptions: Array.from(entriesOf(document, options), ([name, value]) => ({
      name,
      value: textOf(value),
    })),
  };
}

function includeOf(document: Document, node: Node | undefined, file: string): WrittenInclude {
  const keys = entriesOf(document, node);
  const textsOf = (list: Node | undefined): string[] =>
    itemsOf(document, list).flatMap((item) => textOf(item) ?? []);
  const paths = textsOf(keys.get('path') ?? node);
  if (keys.keys().some((key) => SIMILAR_KEY.test(key))) {
    throw placementError(
      `${file} has x-hosts in an entry of "include"`,
      `Move the key to the top of ${paths[0]}, or of a further file in the "path" of that entry.`,
    );
  }
  return { paths, directory: textOf(keys.get('project_directory')), envFiles: textsOf(keys.get('env_file')) };
}

function hostsIn(document: Document, keys: ReadonlyMap<string, Node | undefined>): HostsSetting | undefined {
  if (!keys.has(HOSTS_KEY)) return undefined;
  const node = keys.get(HOSTS_KEY);
  return tagOf(node) === 'reset' ? {} : { value: node?.toJS(document, { maxAliasCount: -1 }) ?? '' };
}

function sshIn(document: Document, top: ReadonlyMap<string, Node | undefined>): WrittenSsh | undefined {
  // Next to the right key, a similar one may only hold an anchor.
  const key = top.has(SSH_KEY) ? SSH_KEY : top.keys().find((each) => SIMILAR_SSH_KEY.test(each));
  if (key === undefined) return undefined;
  const node = top.get(key);
  const entries = Array.from(entriesOf(document, node), ([host, value]) => ({
    host,
    isReset: tagOf(value) === 'reset',
    destination: textOf(value),
  }));
  return { key, tag: tagOf(node), entries: isMap(node) ? entries : undefined };
}

/** The keys of a mapping, with those that `<<` adds. Any other node has none. */
function entriesOf(document: Document, node: unknown): Map<string, Node | undefined> {
  if (!isMap(node) || tagOf(node) === 'reset') return new Map();
  const own = new Map(node.items.map(({ key, value }) => [String(key), resolved(document, value)]));
  const merged = itemsOf(document, own.get('<<')).flatMap((item) => [...entriesOf(document, item)]);
  own.delete('<<');
  // The mapping's own keys win, and then those of the first merged mapping.
  return new Map([...merged.toReversed(), ...own]);
}

/** The items of a list. A single value counts as a list of one. */
function itemsOf(document: Document, node: Node | undefined): (Node | undefined)[] {
  if (node === undefined || tagOf(node) === 'reset') return [];
  if (isSeq(node)) return node.items.map((item) => resolved(document, item));
  return isMap(node) || textOf(node) !== undefined ? [node] : [];
}

function resolved(document: Document, node: unknown): Node | undefined {
  if (isAlias(node)) return node.resolve(document);
  return isNode(node) ? node : undefined;
}

function textOf(node: Node | undefined): string | undefined {
  if (!isScalar(node) || tagOf(node) === 'reset') return undefined;
  const text = String(node.value);
  return node.type === 'PLAIN' && /^(?:|~|null)$/i.test(text) ? undefined : text;
}

function tagOf(node: Node | undefined): Tag {
  if (node?.tag === '!reset') return 'reset';
  return node?.tag === '!override' ? 'override' : undefined;
}
