/** A stand-in for a DNS provider: Knot DNS, and an API for ACME's DNS challenge on port 8053. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { runtimeDirectory, runtimeProblem } from '../docker/runtime-host.ts';

const CHILD = fileURLToPath(new URL('dns-provider-child.js', import.meta.url));
const TOOLS = runtimeDirectory('knot');
const WAIT_MS = 60_000;
/** One zone has both the site and the ACME server, so the machine can also be the hosts' resolver. */
const ZONE = 'org.';

export const dnsProviderProblem = (): string | undefined => runtimeProblem('knot');

/** Serves the IPv4 addresses of each name. Returns the variables with which Traefik uses the provider. */
export async function startDnsProvider(
  machine: Host,
  addresses: Readonly<Record<string, readonly string[]>>,
): Promise<string> {
  const { ipv4, scratch } = machine;
  const records = [
    '@ SOA ns admin 1 60 60 60 1',
    '@ NS ns',
    `ns A ${ipv4}`,
    ...Object.entries(addresses).flatMap(([name, list]) => list.map((address) => `${name}. A ${address}`)),
  ];
  writeFileSync(join(scratch, 'zone'), `$TTL 1\n${records.join('\n')}\n`);
  const config = join(scratch, 'knot.conf');
  writeFileSync(
    config,
    `server:
  listen: ${ipv4}@53
  rundir: ${scratch}
log:
  - target: stderr
    any: info
database:
  storage: ${scratch}
zone:
  - domain: ${ZONE}
    file: ${scratch}/zone
`,
  );

  const server = machine.spawn([`${TOOLS}/knotd`, '--config', config]);
  const api = machine.spawn([process.execPath, CHILD, `${TOOLS}/knotc`, config, ZONE]);
  await until('the DNS provider is up', WAIT_MS, () => {
    if (!server.running || !api.running) throw new Error(server.log() + api.log());
    return server.log().includes('server started') && api.log().includes('listening');
  });
  return `DNS_PROVIDER=httpreq\nHTTPREQ_ENDPOINT=http://${ipv4}:8053\n`;
}
