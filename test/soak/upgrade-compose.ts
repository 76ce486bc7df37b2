/**
 * The Compose project of rolling-upgrade.test.ts. The previous release starts it with the file and the
 * commands of its own guide, whose host a is the server, and whose host b is the instance.
 */
import { join } from 'node:path';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { outputOf, save, shell } from '../docker/bare-hosts.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { serving } from '../docker/engine.ts';
import { WAIT_MS } from '../netns/support/cluster/tokens.ts';
import { NEWEST_COMPOSE } from '../netns/support/commands/compose-shell.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { connectionsTo, startEcho } from '../netns/support/traffic/steady-connections.ts';
import type { SteadyConnections } from '../netns/support/traffic/steady-connections.ts';
import { buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';
import { PROJECT, PUBLIC_HOSTS } from './upgrade-cluster.ts';
import type { Hosts } from './upgrade-cluster.ts';
import { enterContainer, pageAt, untilDockerHas, virtualIpOf } from './upgrade-traffic.ts';

const COMPOSE_PLUGIN = '/usr/local/lib/docker/cli-plugins/docker-compose';
const [DB, WEB] = [`${PROJECT}-db-1`, `${PROJECT}-web-1`];

/** Starts the project, and holds connections from web to db, and from db to the virtual IP of web. */
export async function startProject(t: Test, hosts: Hosts, connections: SteadyConnections): Promise<void> {
  const guidePath = join(buildRelease(PREVIOUS), '../../../docs/guides/compose.md');
  const guide = new DocumentedCommands(guidePath, 'Place the services');
  const file = guide.code('yaml').replaceAll('[a]', '[server]').replaceAll('[a, b]', '[server, instance]');
  for (const name of PUBLIC_HOSTS) {
    save(hosts[name], `${PROJECT}/compose.yaml`, file);
    await shell(hosts[name], `install -D '${NEWEST_COMPOSE}' ${COMPOSE_PLUGIN}`);
    await addImages(hosts[name]);
    await untilDockerHas(hosts, name, PROJECT);
  }
  // The cluster already has the network, unencrypted, from before the hosts at home have joined.
  const commands = guide.prompted().filter(([, line]) => !line.includes('networks create'));
  for (const [prompt, line] of commands)
    await inProject(prompt === 'a' ? hosts.server : hosts.instance, line);

  const db = await enterContainer(t, hosts, { name: DB, hostName: 'server', network: PROJECT });
  const webs = await Promise.all(
    PUBLIC_HOSTS.map((hostName) => enterContainer(t, hosts, { name: WEB, hostName, network: PROJECT })),
  );
  await Promise.all([db, ...webs].map(startEcho));
  for (const [from, to] of [
    [webs[1]!, db.ip],
    [db, await virtualIpOf(hosts, 'web')],
  ] as const) {
    await until(`${from.name} reaches ${to}`, WAIT_MS, async () => (await pageAt(from, to, 3)).isFetched);
    connections.start(from, connectionsTo(`${from.name} to ${to}`, [to]));
  }
  await until('the project works', WAIT_MS, async () => (await failedProjectRequests(hosts)).length === 0);
}

/** Each image of the guide serves its own name. */
async function addImages(host: SystemdHost): Promise<void> {
  const addCheck = 'echo "#!/bin/sh" >/bin/pg_isready && busybox chmod +x /bin/pg_isready';
  await shell(host, `docker run --name base --network none busybox sh -c '${addCheck}'`);
  for (const image of ['postgres', 'nginx'])
    await shell(host, `docker commit -c 'CMD ${JSON.stringify(serving(image))}' base ${image}`);
  await shell(host, 'docker rm base');
}

/** The function `docker` of `shell` would run Debian's Compose 1. */
export function inProject(host: SystemdHost, line: string): Promise<string> {
  return shell(host, `unset -f docker; cd ${PROJECT} && { ${line}; } 2>&1`);
}

/** The web container of each host fetches the pages of both services by name. No request is repeated. */
export async function failedProjectRequests(hosts: Hosts): Promise<string[]> {
  const script = 'for name in db web; do busybox timeout 30 wget -qO- http://$name/; done';
  const failures: string[] = [];
  for (const name of PUBLIC_HOSTS) {
    const output = await outputOf(hosts[name], `docker exec ${WEB} sh -c '${script}'`);
    if (output !== 'postgres\nnginx\n') failures.push(`${name}: ${WEB}: ${output}`);
  }
  return failures;
}

/** For each host, the names of the project's containers with the times of their starts. */
export function projectContainers(hosts: Hosts): Promise<string[]> {
  const ids = `docker ps -aq --filter label=com.docker.compose.project=${PROJECT}`;
  const line = `docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(${ids}) | sort`;
  return Promise.all(PUBLIC_HOSTS.map((name) => shell(hosts[name], line)));
}
