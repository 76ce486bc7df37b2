/**
 * Parses the rules and groups that users write (docs/reference/policy.md). A rule is
 * `PEER[:PORT[-PORT][/tcp|udp|sctp]]` or `PEER:icmp`. Commas, plus signs and white space separate the items
 * of a list.
 *
 * Text that could be read in two ways is an error, because a rule that is misread may allow more than its
 * author meant.
 */
import {
  addressOf,
  formatPrefix,
  hasHostBits,
  isIpv4Mapped,
  parseIp,
  parsePrefixOrIp,
  widthOf,
} from '../prefix.ts';

/** The most rules of one container, in both directions together. */
export const RULES_MAX = 256;
export const GROUPS_MAX = 8;
/** The longest policy name, in characters. */
export const NAME_MAX = 128;
/** The longest list of rules or groups, in characters. */
export const TEXT_MAX = 32_768;

/** The name of the stored entry that applies to all containers of a network. */
export const EVERY_CONTAINER = '*';

const CLASSES = ['host', 'outside', 'internet'] as const;
const PROTOCOLS = ['tcp', 'udp', 'sctp'] as const;
const ITEM = /[^\s,+]+/g;
const NAME = /^\w[\w.-]*$/;
const NETWORK = /^[A-Za-z0-9][\w.-]{0,62}$/;
/** A mistyped address or a port, which must not be taken for a name. */
const NUMERIC = /^[\d.-]+$/;
const DNS_PREFIX = 'dns:';
/** A port has no dot and no further colon, so `dns:53/udp` is a rule for the container `dns`. */
const DNS_RULE = /^dns:[^:]*[.:]/i;
const DNS_NAME = /^([\w-]{1,63}\.)+[\w-]{1,63}$/;
const DNS_NAME_MAX = 253;
const QUOTE_MAX = 60;

export type Peer =
  /**
   * `name` is in lower case, and may begin with a Compose project, as in `shop/api`. `network` is as written,
   * because two networks may differ only in case.
   */
  | { readonly kind: 'name'; readonly name: string; readonly network?: string }
  /** `pattern` is a DNS name in lower case and without a final dot, which may follow `*.`. */
  | { readonly kind: 'dns'; readonly pattern: string }
  /** `*` or `*@NET`. */
  | { readonly kind: 'any'; readonly network?: string }
  | { readonly kind: (typeof CLASSES)[number] }
  /** Canonical CIDR notation, always with a length and without host bits. */
  | { readonly kind: 'prefix'; readonly prefix: string };

export interface Rule {
  /** The rule as the user wrote it. */
  readonly text: string;
  readonly peer: Peer;
  /** Absent if the rule covers all of IP. */
  readonly protocol?: (typeof PROTOCOLS)[number] | 'icmp';
  /** Present for TCP, UDP and SCTP. */
  readonly ports?: readonly [first: number, last: number];
}

export interface ParseError {
  /** The character of the list at which the mistake starts, counted from 1. */
  readonly position: number;
  /** Quotes the item, and says where and what the mistake is. It contains only printable ASCII. */
  readonly message: string;
  /** A sentence that says what to write instead. */
  readonly fix: string;
}

export type Parsed<T> =
  | { readonly value: T; readonly error?: undefined }
  | { readonly value?: undefined; readonly error: ParseError };

/** The lists of one container. An absent list was not written, which differs from an empty one. */
export interface PolicyText {
  readonly allow?: string | undefined;
  readonly allowOut?: string | undefined;
  readonly groups?: string | undefined;
}

/** The order is that of the flags in a stored entry, so it must not change. */
export const POLICY_LISTS = ['allow', 'allowOut', 'groups'] as const;

/** The Docker label of each list. */
export const POLICY_LABELS = {
  allow: 'overlayd.allow',
  allowOut: 'overlayd.allow-out',
  groups: 'overlayd.groups',
} as const satisfies Record<keyof PolicyText, string>;

export interface ParsedPolicy {
  readonly allow: readonly Rule[] | undefined;
  readonly allowOut: readonly Rule[] | undefined;
  readonly groups: readonly string[];
}

export interface PolicyError extends ParseError {
  readonly list: keyof PolicyText;
}

/** A mistake within one item. `offset` counts from the start of the item. */
class Mistake extends Error {
  readonly offset: number;
  readonly fix: string;

  constructor(offset: number, problem: string, fix: string) {
    super(problem);
    this.offset = offset;
    this.fix = fix;
  }
}

/** Parses all lists of a container, and applies the limit that both directions share. */
export function parsePolicy(
  text: PolicyText,
):
  | { readonly value: ParsedPolicy; readonly error?: undefined }
  | { readonly value?: undefined; readonly error: PolicyError } {
  const allow = text.allow === undefined ? undefined : parseRules(text.allow, RULES_MAX, 'allow');
  if (allow?.error !== undefined) return { error: { ...allow.error, list: 'allow' } };
  const room = RULES_MAX - (allow?.value.length ?? 0);
  const allowOut = text.allowOut === undefined ? undefined : parseRules(text.allowOut, room);
  if (allowOut?.error !== undefined) return { error: { ...allowOut.error, list: 'allowOut' } };
  const groups = parseGroups(text.groups ?? '');
  if (groups.error !== undefined) return { error: { ...groups.error, list: 'groups' } };
  return { value: { allow: allow?.value, allowOut: allowOut?.value, groups: groups.value } };
}

/** Returns the rules in the order of the text, including repeated ones. An empty text has no rules. */
export function parseRules(
  text: string,
  room = RULES_MAX,
  list: 'allow' | 'allowOut' = 'allowOut',
): Parsed<Rule[]> {
  return parseList(text, 'rule', (item, index) => {
    if (list === 'allow' && DNS_RULE.test(item))
      throw new Mistake(0, 'a DNS name cannot identify a client', 'Move the rule to allow-out.');
    if (index < room) return parseRule(item);
    throw new Mistake(
      0,
      `a container has at most ${RULES_MAX} rules in both directions together`,
      'Use groups, prefixes or port ranges to shorten the list.',
    );
  });
}

/** Returns the distinct groups in lower case. */
export function parseGroups(text: string): Parsed<string[]> {
  const groups = new Set<string>();
  const { error } = parseList(text, 'group', (item) => {
    groups.add(parseName(item));
    if (groups.size <= GROUPS_MAX) return;
    throw new Mistake(0, `a container has at most ${GROUPS_MAX} groups`, 'Remove a group.');
  });
  return error === undefined ? { value: [...groups] } : { error };
}

/**
 * The form in which rules refer to a container name, service or group. Undefined if no rule can contain the
 * name.
 */
export function policyName(text: string): string | undefined {
  return nameMistake(text) === undefined ? text.toLowerCase() : undefined;
}

/** True for a DNS name that a rule can contain. It has a dot, and its last label is no number. */
export function isDnsName(text: string): boolean {
  return text.length <= DNS_NAME_MAX && DNS_NAME.test(text) && !/\.\d+$/.test(text);
}

/** Any DNS name may lead to such a peer, so an egress rule for it turns the filter of names off. */
export function needsAllNames({ kind }: Peer): boolean {
  return kind === 'internet' || kind === 'outside';
}

/** The `dns:` rule that the author of an egress rule may have meant, if its peer could be a DNS name. */
export function dnsRuleFor({ peer, ...ports }: Omit<Rule, 'text'>): string | undefined {
  const pattern = peer.kind === 'name' && peer.network === undefined ? peer.name.replace(/\.$/, '') : '';
  return isDnsName(pattern) ? formatRule({ ...ports, peer: { kind: 'dns', pattern } }) : undefined;
}

/** The form in which rules refer to a Compose project. Undefined if no rule can contain it. */
export function projectName(text: string): string | undefined {
  return spellingMistake(text) === undefined ? text.toLowerCase() : undefined;
}

/**
 * Parses the name of the containers that stored rules are for. It is never read as an address or a class, so
 * it may be a number or a word such as `host`.
 */
export function parseTarget(text: string): Parsed<string> {
  try {
    return { value: text === EVERY_CONTAINER ? text : parseQualified(text, spellingMistake) };
  } catch (error) {
    if (!(error instanceof Mistake)) throw error;
    const message = `${quote(text)} is not a policy name: ${error.message}`;
    return { error: { position: error.offset + 1, message, fix: error.fix } };
  }
}

/** The items of a list as they are written, whether they parse or not. */
export function itemsOf(text: string): string[] {
  return text.match(ITEM) ?? [];
}

/** The shortest text of a rule. Rules that mean the same have the same text. */
export function formatRule({ peer, protocol, ports }: Omit<Rule, 'text'>): string {
  if (protocol === undefined) return formatPeer(peer);
  if (protocol === 'icmp') return `${formatPeer(peer)}:icmp`;
  const [first, last] = ports ?? [1, 65_535];
  const range = first === last ? `${first}` : `${first}-${last}`;
  return `${formatPeer(peer)}:${range}${protocol === 'tcp' ? '' : `/${protocol}`}`;
}

export function formatPeer(peer: Peer): string {
  if (peer.kind === 'prefix') {
    const { prefix } = peer;
    return prefix.includes(':') ? `[${prefix.replace(/\/128$/, '')}]` : prefix.replace(/\/32$/, '');
  }
  if (peer.kind === 'dns') return DNS_PREFIX + peer.pattern;
  if (peer.kind !== 'name' && peer.kind !== 'any') return peer.kind;
  const name = peer.kind === 'any' ? '*' : peer.name;
  return peer.network === undefined ? name : `${name}@${peer.network}`;
}

function parseList<T>(text: string, noun: string, parse: (item: string, index: number) => T): Parsed<T[]> {
  if (text.length > TEXT_MAX) {
    const message = `the list is longer than ${TEXT_MAX} characters`;
    return { error: { position: TEXT_MAX + 1, message, fix: 'Shorten the list.' } };
  }
  const value: T[] = [];
  for (const { 0: item, index } of text.matchAll(ITEM)) {
    try {
      value.push(parse(item, value.length));
    } catch (error) {
      if (!(error instanceof Mistake)) throw error;
      const position = index + error.offset + 1;
      const message = `${noun} ${value.length + 1}, ${quote(item)}, at character ${position}: ${error.message}`;
      return { error: { position, message, fix: error.fix } };
    }
  }
  return { value };
}

function parseRule(text: string): Rule {
  if (DNS_RULE.test(text)) return parseDnsRule(text);
  if (text.startsWith('*.')) {
    const fix = `For outbound access to DNS names, write ${quote(DNS_PREFIX + text)} in allow-out.`;
    throw new Mistake(0, 'the name of a container cannot have a wildcard', fix);
  }
  const isBracketed = text.startsWith('[');
  if (isBracketed && !text.includes(']')) {
    throw new Mistake(0, 'the bracket is not closed', 'Write an IPv6 prefix as in "[2001:db8::/32]:80".');
  }
  if (!isBracketed && /^[\da-f]*:[\da-f:]*:/i.test(text) && (text.includes('::') || isAddress(text))) {
    throw new Mistake(0, 'an IPv6 address needs brackets', 'Write it as in "[2001:db8::/32]:80".');
  }
  const end = isBracketed ? text.indexOf(']') + 1 : `${text}:`.indexOf(':');
  const peer = isBracketed ? parsePrefixPeer(text.slice(1, end - 1), 1) : parsePeer(text.slice(0, end));
  if (end === text.length) {
    const slash = text.search(/\/(tcp|udp|sctp)$/i);
    if (slash < 0) return { text, peer };
    throw new Mistake(slash, 'a protocol needs a port', 'Write it as in "web:53/udp".');
  }
  if (text[end] !== ':') {
    throw new Mistake(end, 'only a port may follow the bracket', 'Write it as in "[2001:db8::/32]:80".');
  }
  return { text, peer, ...parsePorts(text.slice(end + 1), end + 1) };
}

function parseDnsRule(text: string): Rule {
  const start = DNS_PREFIX.length;
  const end = `${text}:`.indexOf(':', start);
  const pattern = text.slice(start, end).replace(/\.$/, '');
  if (!isDnsName(pattern.replace(/^\*\./, '')))
    throw new Mistake(start, `${quote(pattern)} is not a DNS name with a dot`, dnsNameFix(pattern));
  const peer = { kind: 'dns', pattern: pattern.toLowerCase() } as const;
  return end === text.length ? { text, peer } : { text, peer, ...parsePorts(text.slice(end + 1), end + 1) };
}

function dnsNameFix(pattern: string): string {
  if (pattern === '*') return 'Write "internet:443" for all names.';
  if (isAddress(pattern)) return 'Write an address without "dns:".';
  if (/[^ -~]/.test(pattern)) return 'Write an international name in its ASCII form, which contains "xn--".';
  return 'Write it as in "dns:example.com:443" or "dns:*.example.com:443", without a scheme or a path.';
}

function isAddress(text: string): boolean {
  return parseIp(addressOf(text)) !== undefined;
}

function parsePeer(text: string): Peer {
  if (text === '' || /^\d+(-\d+)?(\/[a-z]+)?$/i.test(text)) {
    throw new Mistake(0, 'the peer is missing', 'Give each port its own peer, as in "web:80, web:443".');
  }
  if (NUMERIC.test(addressOf(text))) return parsePrefixPeer(text, 0);
  const kind = CLASSES.find((word) => word === text.toLowerCase());
  if (kind !== undefined) return { kind };
  const at = `${text}@`.indexOf('@');
  const name = text.slice(0, at);
  const peer =
    name === '*'
      ? ({ kind: 'any' } as const)
      : ({ kind: 'name', name: parseQualified(name, nameMistake) } as const);
  if (at === text.length) return peer;
  const network = text.slice(at + 1);
  if (NETWORK.test(network)) return { ...peer, network };
  throw new Mistake(
    at + 1,
    `${quote(network)} is not the name of a network`,
    'Write a name that "overlayd networks ls" shows after the "@".',
  );
}

function parseName(text: string, mistakeOf = nameMistake, offset = 0): string {
  const mistake = mistakeOf(text);
  if (mistake !== undefined) throw new Mistake(offset + mistake[0], mistake[1], mistake[2]);
  return text.toLowerCase();
}

/** Parses `NAME`, `PROJECT/NAME`, or a star in place of the last name. */
function parseQualified(text: string, mistakeOf: typeof nameMistake): string {
  const slash = text.indexOf('/');
  if (slash < 0) return parseName(text, mistakeOf);
  const [project, name] = [parseName(text.slice(0, slash), spellingMistake), text.slice(slash + 1)];
  return `${project}/${name === '*' ? name : parseName(name, mistakeOf, slash + 1)}`;
}

/**
 * Returns the arguments of a Mistake. The flow log checks names for each verdict, and an Error would be too
 * slow for that.
 */
function nameMistake(text: string): ConstructorParameters<typeof Mistake> | undefined {
  const misspelt = spellingMistake(text);
  if (misspelt !== undefined) return misspelt;
  if (NUMERIC.test(text)) return [0, 'a name cannot be a number', 'Add a letter to the name.'];
  if (!CLASSES.some((word) => word === text.toLowerCase())) return undefined;
  return [0, `${quote(text)} is a class of addresses, not a name`, 'Use another name.'];
}

function spellingMistake(text: string): ReturnType<typeof nameMistake> {
  const fix = `Use 1 to ${NAME_MAX} letters, digits, dots, dashes and underscores.`;
  if (text === '') return [0, 'the name is missing', fix];
  if (!NAME.test(text)) {
    const offset = text.search(/^\W|[^\w.-]/);
    return [offset, `a name cannot have ${quote(text[offset]!)} there`, fix];
  }
  return text.length > NAME_MAX ? [NAME_MAX, 'the name is too long', fix] : undefined;
}

function parsePrefixPeer(text: string, offset: number): Peer {
  const address = addressOf(text);
  const ip = parseIp(address);
  if (ip === undefined) {
    const fix = 'Write a prefix as in "192.0.2.0/24" or "[2001:db8::/32]".';
    throw new Mistake(offset, `${quote(address)} is not an IP address`, fix);
  }
  if (isIpv4Mapped(ip.value)) {
    throw new Mistake(offset, 'no packet has an IPv4-mapped address', 'Write the IPv4 address.');
  }
  const prefix = parsePrefixOrIp(text);
  if (prefix === undefined) {
    const lengthAt = address.length + 1;
    const fix = `Write a length from 0 to ${widthOf(ip.family)}, and the port after a colon.`;
    throw new Mistake(offset + lengthAt, `${quote(text.slice(lengthAt))} is not a prefix length`, fix);
  }
  const peer = { kind: 'prefix', prefix: formatPrefix(prefix) } as const;
  if (!hasHostBits(prefix)) return peer;
  const fix = `Write "${formatPeer(peer)}" for the subnet, or omit the length for one address.`;
  throw new Mistake(offset, 'the address has bits set beyond the prefix length', fix);
}

function parsePorts(text: string, offset: number): Pick<Rule, 'protocol' | 'ports'> {
  if (text.toLowerCase() === 'icmp') return { protocol: 'icmp' };
  const slash = `${text}/`.indexOf('/');
  const range = text.slice(0, slash);
  const dash = `${range}-`.indexOf('-');
  const first = parsePort(range.slice(0, dash), offset);
  const last = dash === range.length ? first : parsePort(range.slice(dash + 1), offset + dash + 1);
  if (last < first) throw new Mistake(offset, 'the range ends before it starts', `Write "${last}-${first}".`);
  const word = slash === text.length ? 'tcp' : text.slice(slash + 1);
  const protocol = PROTOCOLS.find((known) => known === word.toLowerCase());
  if (protocol !== undefined) return { protocol, ports: [first, last] };
  const fix = 'Write tcp, udp or sctp after the port, or "PEER:icmp" without a port.';
  throw new Mistake(offset + slash + 1, `${quote(word)} is not a protocol with ports`, fix);
}

function parsePort(text: string, offset: number): number {
  const port = Number(text);
  if (/^\d{1,5}$/.test(text) && port >= 1 && port <= 65_535) return port;
  const problem = text === '' ? 'the port is missing' : `${quote(text)} is not a port`;
  const fix = 'Write a port from 1 to 65535 without spaces, as in "web:80", "web:53/udp" or "web:8000-8099".';
  throw new Mistake(offset, problem, fix);
}

/**
 * Escapes all but printable ASCII, which reveals invisible characters and keeps control codes out of
 * terminals.
 */
export function quote(text: string): string {
  const short = text.length > QUOTE_MAX ? `${text.slice(0, QUOTE_MAX)}...` : text;
  return `"${short.replace(/[^ -~]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`)}"`;
}
