/** Observes virtual IPs as users do: in the list of services, in DNS, and by the pages that they lead to. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { isIPv6 } from 'node:net';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Test } from 'tap';
import type { Container, Daemon } from '../../../../agent/clients/demo/hosts.ts';
import { until } from '../../../../agent/clients/demo/process.ts';
import { servicesApi } from '../../../../agent/overlay/services/api.ts';
import { WAIT_MS, apiOf } from '../cluster/tokens.ts';
import type { Place } from '../traffic/traffic.ts';

/** The address of Docker's resolver in each container. */
export const DOCKER_DNS = '127.0.0.11';
const PAGE_SECONDS = 3;

/** The virtual IPs of each service, IPv4 first. */
export type VirtualIps = Readonly<Record<string, readonly string[]>>;

/** Waits until the probe gives the expected value, and otherwise fails with the last value. */
export async function becomes<T>(t: Test, probe: () => Promise<T>, expected: T, what: string): Promise<void> {
  let last: T | undefined;
  await until(what, WAIT_MS, async () => isDeepStrictEqual((last = await probe()), expected)).catch(
    (error: NodeJS.ErrnoException) => {
      if (error.code !== 'OVL_TIMEOUT') throw error;
    },
  );
  t.strictSame(last, expected, what);
}

/** Lists the services of a network. A service without a virtual IP has an empty list. */
export async function virtualIpsAt(daemon: Daemon, network: string): Promise<VirtualIps> {
  const names = await apiOf(daemon).ask(servicesApi.list);
  const services = names.filter((each) => each.network === network && each.mode !== undefined);
  return Object.fromEntries(services.map(({ name, addresses = [] }) => [name, addresses]));
}

/** Waits until all hosts list the same virtual IPs, and these meet the condition. */
export async function agreedVirtualIps(
  daemons: readonly Daemon[],
  network: string,
  isComplete: (virtualIps: VirtualIps) => boolean,
): Promise<VirtualIps> {
  let lists: VirtualIps[] = [];
  return until(`the hosts agree on the virtual IPs of ${network}`, WAIT_MS, async () => {
    lists = await Promise.all(daemons.map((daemon) => virtualIpsAt(daemon, network)));
    return lists.every((list) => isDeepStrictEqual(list, lists[0]) && isComplete(list)) && lists[0];
  }).catch((error: Error) => {
    throw new Error(`${error.message}. They list ${JSON.stringify(lists)}`, { cause: error });
  });
}

/** Returns the sorted IPv4 addresses of each name, followed by its sorted IPv6 addresses. */
export async function resolved(from: Place, server: string, names: readonly string[]): Promise<VirtualIps> {
  const queries = names.flatMap((name) => [name, 'A', name, 'AAAA']);
  const options = [`@${server}`, '+tries=1', `+time=${PAGE_SECONDS}`, '+noall', '+answer'];
  const { stdout } = await from.exec(['dig', ...options, ...queries]);
  const records = [...stdout.matchAll(/^(\S+)\.\s+\d+\s+IN\s+(?:A|AAAA)\s+(\S+)$/gm)];
  const addressesOf = (name: string): string[] =>
    records.flatMap(([, owner, address]) => (owner === name ? address! : []));
  return Object.fromEntries(names.map((name) => [name, inFamilyOrder(addressesOf(name))]));
}

export function inFamilyOrder(addresses: readonly string[]): string[] {
  return addresses.toSorted().toSorted((a, b) => Number(isIPv6(a)) - Number(isIPv6(b)));
}

/** Serves a text over HTTP, as the containers of `Engine.run` do. */
export function servePage(place: Container, text: string): void {
  const root = join(place.scratch, 'www');
  mkdirSync(root);
  writeFileSync(join(root, 'index.html'), text);
  place.spawn(['busybox', 'httpd', '-f', '-h', root]);
}

/** Fetches the page at each address once. An address that leads nowhere gives an empty text. */
export function pagesAt(from: Place, addresses: readonly string[]): Promise<string[]> {
  return Promise.all(
    addresses.map(async (address) => {
      const url = `http://${isIPv6(address) ? `[${address}]` : address}/`;
      const { stdout } = await from.exec(['curl', '-sg', '--noproxy', '*', '-m', `${PAGE_SECONDS}`, url]);
      return stdout.trim();
    }),
  );
}

/**
 * Returns the addresses that lead to a web server, either by the client's own routes or by an on-link route,
 * as 0.8.0 gave to each container. The client keeps these further routes.
 */
export async function leadingSomewhere(from: Place, addresses: readonly string[]): Promise<string[]> {
  const routed = await pagesAt(from, addresses);
  for (const address of addresses) {
    const { status, stderr } = await from.exec(['ip', 'route', 'replace', address, 'dev', 'eth0']);
    if (status !== 0) throw new Error(`${from.name} cannot add a route to ${address}: ${stderr}`);
  }
  const onLink = await pagesAt(from, addresses);
  return addresses.filter((_, index) => routed[index] !== '' || onLink[index] !== '');
}
