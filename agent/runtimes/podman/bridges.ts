/**
 * Reads Podman's bridge networks and the names on them, from the files that netavark writes for aardvark-dns,
 * Podman's DNS server. The format is described in config.md of aardvark-dns. Podman's API cannot replace
 * these files: it may be off, and it blocks while a container starts. With the CNI backend, the plugin
 * dnsname writes similar files for dnsmasq.
 *
 * aardvark-dns itself cannot be asked on a container's behalf, because it selects the networks by the query's
 * source address.
 */
import { readFileSync, readdirSync, statSync, watch } from 'node:fs';
import type { FSWatcher } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import { canonicalIp } from '../../platform/config/address.ts';
import { readLink } from '../../platform/io/netlink/links.ts';
import { SCOPE, rtnetlink } from '../../platform/io/netlink/rtnetlink.ts';

export interface BridgeDirectories {
  /** The definitions of Podman's networks, unless `network_config_dir` has moved them. */
  readonly networks: string;
  /** One file for each bridge network that has DNS and running containers. */
  readonly aardvark: string;
  /** One directory for each such network of the CNI backend. */
  readonly dnsname: string;
}

const DIRECTORIES: BridgeDirectories = {
  networks: '/etc/containers/networks',
  aardvark: '/run/containers/networks/aardvark-dns',
  dnsname: '/run/containers/cni/dnsname',
};
const PID_FILE = 'aardvark.pid';
const INTERNAL_SUFFIX = /%int$/;
/** This is shorter than the start of a container, so its first query finds its entry. */
const REREAD_MS = 20;
/** netavark rewrites a file in place. A file that has changed within this time may be incomplete. */
const SETTLE_MS = 200;

const definitionSchema = z.object({
  driver: z.literal('bridge'),
  dns_enabled: z.literal(true),
  subnets: z.array(z.object({ gateway: z.string().optional() })),
});

interface Entry {
  readonly ips: readonly string[];
  /** The first is the container's name. */
  readonly names: readonly string[];
  /** `podman run --dns`. */
  readonly upstream: readonly string[];
}

export interface Bridge extends NamedNetwork {
  /** The addresses at which aardvark-dns listens. */
  readonly servers: readonly string[];
  /** `podman network create --dns`. */
  readonly upstream: readonly string[];
  /** By container ID, or by container name with the CNI backend. */
  readonly entries: ReadonlyMap<string, Entry>;
}

interface BridgeFile {
  readonly bridge: Bridge;
  /** The time of the file's last change. Undefined while the file may be incomplete. */
  readonly changedMs: number | undefined;
}

/** No method throws. A file that cannot be read keeps its earlier contents. */
export class Bridges {
  readonly #directories: BridgeDirectories;
  #files = new Map<string, BridgeFile>();
  #readMs = -Infinity;
  #watchers: FSWatcher[] = [];

  constructor(directories: BridgeDirectories = DIRECTORIES) {
    this.#directories = directories;
  }

  /** The bridge networks with DNS to which the container is attached. */
  of(container: string, nowMs: number, name = container): Bridge[] {
    return this.#running(nowMs).filter(({ entries }) => entries.has(container) || entries.has(name));
  }

  /** The addresses of the DNS servers of all bridges that have containers or a known definition. */
  allServers(nowMs: number): string[] {
    const { networks } = this.#directories;
    const defined = filesIn(networks).flatMap((name) =>
      orNone(() => {
        const { data } = definitionSchema.safeParse(JSON.parse(readFileSync(join(networks, name), 'utf8')));
        return data?.subnets.flatMap(({ gateway }) => addressesIn(gateway)) ?? [];
      }),
    );
    return [...defined, ...this.#running(nowMs).flatMap(({ servers }) => servers)];
  }

  /** Calls `onChange` once, at the next change of the files. Does nothing while an earlier call waits. */
  watchOnce(onChange: () => void): void {
    if (this.#watchers.length > 0) return;
    const { aardvark, dnsname } = this.#directories;
    const changed = (): void => {
      this.unwatch();
      onChange();
    };
    const add = (path: string): number =>
      this.#watchers.push(...orNone(() => [watch(path, changed).on('error', changed)]));
    // The first container on a bridge creates the directories, so their parents are watched first.
    for (const up of ['../..', '..', '.']) for (const path of [aardvark, dnsname]) add(join(path, up));
    for (const name of filesIn(dnsname)) add(join(dnsname, name));
    this.#readMs = -Infinity;
  }

  unwatch(): void {
    for (const watcher of this.#watchers.splice(0)) watcher.close();
  }

  #running(nowMs: number): Bridge[] {
    if (nowMs - this.#readMs >= REREAD_MS) {
      this.#readMs = nowMs;
      const { aardvark, dnsname } = this.#directories;
      const files = new Map<string, BridgeFile>();
      const add = (name: string, path: string, read: (path: string) => string): void => {
        // dnsname renames its file while it removes a container.
        const [file = this.#files.get(path)] = orNone(() => [this.#read(name, path, read)]);
        if (file !== undefined) files.set(path, file);
      };
      for (const name of filesIn(aardvark))
        if (name !== PID_FILE) add(name, join(aardvark, name), (path) => readFileSync(path, 'utf8'));
      for (const name of filesIn(dnsname)) add(name, join(dnsname, name, 'addnhosts'), readDnsname);
      this.#files = files;
    }
    return Array.from(this.#files.values(), ({ bridge }) => bridge);
  }

  #read(name: string, path: string, read: (path: string) => string): BridgeFile {
    const before = this.#files.get(path);
    if (before?.changedMs === statSync(path).mtimeMs) return before;
    const text = read(path);
    const { mtimeMs } = statSync(path);
    const isSettled = Math.abs(Date.now() - mtimeMs) > SETTLE_MS;
    return {
      bridge: parseBridge(name.replace(INTERNAL_SUFFIX, ''), text, isSettled ? undefined : before?.bridge),
      changedMs: isSettled ? mtimeMs : undefined,
    };
  }
}

/** Translates a hosts file of dnsname, which has one line for each address, into aardvark's format. */
function readDnsname(path: string): string {
  const device = /^interface=(.+)$/m.exec(readFileSync(join(path, '../dnsmasq.conf'), 'utf8'))?.[1];
  const link = device === undefined ? undefined : readLink(device);
  const addresses = link === undefined ? [] : rtnetlink.addresses(link.index);
  const servers = addresses.flatMap(({ ip, scope }) => (scope === SCOPE.universe ? ip : []));
  const ipsByNames = new Map<string, string[]>();
  for (const [, ip = '', names = ''] of readFileSync(path, 'utf8').matchAll(/^(\S+)\t(.+)\n/gm))
    ipsByNames.getOrInsertComputed(names.replaceAll('\t', ','), () => []).push(ip);
  const lines = Array.from(ipsByNames, ([names, ips]) => `${names.split(',')[0]} ${ips.join()}  ${names}\n`);
  return `${servers.join()}\n${lines.join('')}`;
}

/** Anything that the text lacks is taken from `earlier`. */
function parseBridge(name: string, text: string, earlier: Bridge | undefined): Bridge {
  // The part after the last line break is empty or incomplete.
  const [head, ...lines] = text
    .split('\n')
    .slice(0, -1)
    .map((line) => line.split(' '));
  if (head === undefined && earlier !== undefined) return earlier;
  const entries = new Map(earlier?.entries);
  for (const [id = '', ipv4, ipv6, names, upstream] of lines) {
    if (names === undefined) continue;
    const ips = [...addressesIn(ipv4), ...addressesIn(ipv6)];
    entries.set(id, { ips, names: names.split(','), upstream: addressesIn(upstream) });
  }
  const byName = new Map<string, string[]>();
  const byIp = new Map<string, string | undefined>();
  for (const { ips, names } of entries.values()) {
    for (const each of names) byName.getOrInsertComputed(each.toLowerCase(), () => []).push(...ips);
    for (const ip of ips) byIp.set(ip, names[0]);
  }
  return {
    name,
    servers: addressesIn(head?.[0]),
    upstream: addressesIn(head?.[1]),
    entries,
    addresses: (each) => byName.get(each),
    nameOf: (ip) => byIp.get(ip),
  };
}

function addressesIn(list = ''): string[] {
  return list.split(',').flatMap((text) => canonicalIp(text) ?? []);
}

function filesIn(directory: string): string[] {
  return orNone(() => readdirSync(directory));
}

function orNone<T>(read: () => T[]): T[] {
  try {
    return read();
  } catch {
    return [];
  }
}
