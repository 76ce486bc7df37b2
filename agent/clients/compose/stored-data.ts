/**
 * Keeps a default from doubling a service that stores data. Each copy would get a part of the connections,
 * and would hold different data.
 *
 * The files show most such services, and every host then refuses the project. Whether another image declares
 * a volume is known only to a host that has the image.
 */
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import { quoted } from '../../platform/base/shell.ts';
import { printable } from '../../platform/cli/output.ts';
import { isSystemPath, normalised } from './host-ties/shared-files.ts';
import { dockerfileLines, imageOf } from './images.ts';
import { placementError } from './known-hosts.ts';
import type { PlacedService } from './placement.ts';
import type { ComposeProgram } from './program.ts';
import type { ComposeService } from './project.ts';
import { quotedNames } from './service-groups.ts';

/** Sockets and other files that do not outlast the processes of a host. */
const TRANSIENT_PATH = /^\/run\/|\.sock$/;
/** The last part of the names of common databases. A new host has no image that could be inspected. */
const DATABASE_IMAGE =
  /(?:^|\/)(?:cassandra|clickhouse(?:-server)?|cockroach|couchdb|elasticsearch|etcd|influxdb|mariadb|minio|mongo(?:db)?|mysql|neo4j|opensearch|pgvector|postgis|postgres(?:ql)?|rabbitmq|redis|timescaledb|valkey)(?:[:@][^/]*)?$/;

type Engine = Pick<ComposeProgram, 'name' | 'imageVolumes'>;

/** Throws OverlaydError, or returns a warning if this host lacks an image that might declare a volume. */
export async function refuseDoubledData(
  engine: Engine,
  projectName: string,
  services: readonly PlacedService[],
  host: string,
): Promise<string[]> {
  const doubled = services.filter(({ followsDefault, hosts }) => followsDefault && hosts.length > 1);
  const storing = new Map<PlacedService, string>();
  const unknown: PlacedService[] = [];
  for (const service of doubled) {
    const { name, definition, hosts } = service;
    let reason = reasonInFiles(definition, services);
    if (reason === undefined && hosts.includes(host)) {
      const paths = await engine.imageVolumes(imageOf(projectName, name, definition));
      if (paths === undefined) unknown.push(service);
      reason = declaredVolume(definition, paths ?? []);
    }
    if (reason !== undefined) storing.set(service, reason);
  }

  if (storing.size > 0) throw refusal(storing);
  return unknown.length === 0 ? [] : [unknownWarning(engine, unknown)];
}

/** What shows that a service stores data. `declared` are the volumes of its image, as far as known. */
export function storedData(
  definition: ComposeService,
  services: readonly PlacedService[],
  declared: readonly string[] = [],
): string | undefined {
  return reasonInFiles(definition, services) ?? declaredVolume(definition, declared);
}

/** Whether a writable mount of this type and source can hold data. */
export function isDataMount(type: string, source = ''): boolean {
  if (type !== 'bind') return ['volume', 'cluster'].includes(type);
  const path = normalised(source);
  return !isSystemPath(path) && !TRANSIENT_PATH.test(path);
}

function reasonInFiles(definition: ComposeService, services: readonly PlacedService[]): string | undefined {
  const { image = '', volumes_from: lenders } = definition;
  const lends = (entry: string): boolean => {
    const lender = services.find(({ name }) => name === entry.split(':')[0]);
    return !entry.endsWith(':ro') && (lender === undefined || writableMount(lender.definition) !== undefined);
  };
  const lender = lenders.find(lends);
  const declared = dockerfileLines(definition).flatMap((line) =>
    /^\s*VOLUME\s/i.test(line) ? (line.match(/[^\s"',[\]\\]+/g) ?? []).slice(1) : [],
  );
  return (
    writableMount(definition) ??
    (lender === undefined ? undefined : `the volumes of ${lender}`) ??
    declaredVolume(definition, declared) ??
    (DATABASE_IMAGE.test(image) ? `the database ${image}` : undefined)
  );
}

function writableMount({ volumes }: ComposeService): string | undefined {
  const mount = volumes.find(
    ({ type, source, read_only }) => read_only !== true && isDataMount(type, source),
  );
  return mount && `a writable ${mount.type === 'bind' ? 'bind mount' : 'volume'} at ${mount.target}`;
}

/** Docker creates no volume for a path of the image that the service mounts otherwise. */
function declaredVolume({ volumes, tmpfs }: ComposeService, paths: readonly string[]): string | undefined {
  const trimmed = (path = ''): string => path.replace(/\/+$/, '');
  const targets = [...volumes.map(({ target }) => target), ...tmpfs.map((entry) => entry.split(':')[0])];
  const path = paths.find((each) => !targets.map(trimmed).includes(trimmed(each)));
  return path && `its image's volume at ${path}`;
}

function refusal(storing: ReadonlyMap<PlacedService, string>): Error {
  const causes = Array.from(storing, ([{ name }, reason]) => `"${name}" (${reason})`);
  const { hosts } = storing.keys().next().value!;
  return placementError(
    `the top-level x-hosts would run separate copies of ${storing.size === 1 ? 'a service that stores' : 'services that store'} data: ${listed(causes, Infinity)}`,
    `Give each such service its own hosts, such as "x-hosts: [${hosts[0]}]". If each of ${listedHosts(hosts)} should have its own data, list them all there. A mount that is only read needs ":ro".`,
  );
}

function unknownWarning({ name: compose }: Engine, services: readonly PlacedService[]): string {
  const fetches = Map.groupBy(services, ({ definition }) =>
    definition.build === undefined ? 'pull' : 'build',
  );
  const commands = Array.from(fetches, ([verb, some]) =>
    [compose, verb, ...some.map(({ name }) => quoted(name))].join(' '),
  );
  return printable(
    `the top-level x-hosts runs ${quotedNames(services)} on several hosts, and this host has no image that shows whether they store data. Run "${commands.join(' && ')}" and then this command again, or give them their own x-hosts.`,
  );
}
