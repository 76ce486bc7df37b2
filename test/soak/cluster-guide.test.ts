/**
 * Runs the procedures of the guide "Running a cluster" on a server and two homes, with the package, systemd,
 * Docker and OpenSSH. Two machines take turns at being the server. After each procedure the public port must
 * answer, the homes must reach each other, and new containers must get addresses that no other one has.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import type { Peer } from '../../agent/inspect/status/schemas.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { findToken } from '../../agent/platform/config/token.ts';
import { IMPORT_NGINX, bareHostStarter, bareHostsProblem, outputOf, shell } from '../docker/bare-hosts.ts';
import { sshProblem, startSsh } from '../docker/bare-ssh.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { expectMatch } from '../match.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { HOME_PROGRAMS, Home, addServer, makePublic, publicIpOf } from '../netns/support/cluster/homes.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';

const PAGE = 'docs/guides/cluster.md';
const PROBLEM = bareHostsProblem() ?? missing([...HOME_PROGRAMS, 'curl', 'nginx']) ?? sshProblem();
const WAIT_MS = 180_000;
const NEW_IP = '203.0.113.2';

const ipOf = ({ host }: SystemdHost): string => publicIpOf(host);

class Cluster {
  server: SystemdHost;
  /** A machine with the package, but without state. */
  spare: SystemdHost;
  readonly homes: readonly [SystemdHost, SystemdHost];
  readonly followed = new Set<string>();
  readonly #t: Test;
  readonly #client: Host;

  private constructor(t: Test, hosts: readonly SystemdHost[], client: Host) {
    [this.server, this.spare] = [hosts[0]!, hosts[1]!];
    this.homes = [hosts[2]!, hosts[3]!];
    this.#t = t;
    this.#client = client;
  }

  static async start(t: Test): Promise<Cluster> {
    const start = await bareHostStarter(t);
    const hosts: SystemdHost[] = [];
    for (const name of ['server', 'spare', 'home', 'cabin']) hosts.push(await start(name));
    const { testbed } = hosts[0]!.host;
    const cluster = new Cluster(t, hosts, await addServer(testbed));
    const { server, spare, homes } = cluster;
    for (const { host } of [server, spare]) makePublic(host);
    for (const { host } of homes) (await Home.create(testbed, { hasRandomPorts: true })).plugIn(host, 10);
    await Promise.all(hosts.map((host) => shell(host, 'apt install ./overlayd_*.deb')));
    await startSsh(hosts, [server, spare]);
    await shell(server, `overlayd init --encrypted --advertise-addr ${ipOf(server)}`);
    for (const home of homes) await shell(home, `overlayd join ${await shell(server, 'overlayd invite -q')}`);
    await shell(server, 'overlayd networks create web --subnet 10.80.0.0/20');
    await shell(homes[0], IMPORT_NGINX);
    await cluster.onceReady(homes[0], 'docker run -d --name site --network web nginx');
    await shell(homes[0], 'overlayd services publish site 80:80');
    await shell(homes[0], 'overlayd peers demote server --networks web');
    return cluster;
  }

  /** Runs the commands of a section. A prompt may stand for several hosts. Returns the outputs. */
  async follow(
    heading: string,
    hostsOf: (prompt: string, line: string) => SystemdHost | readonly SystemdHost[],
  ): Promise<string[]> {
    this.followed.add(heading);
    const outputs: string[] = [];
    for (const [prompt, line] of new DocumentedCommands(PAGE, heading).prompted()) {
      const token = line.includes('ovd1.…') ? findToken(outputs.join('\n')) : '';
      const filled = line.replaceAll(NEW_IP, ipOf(this.spare)).replace('ovd1.…', token);
      for (const host of [hostsOf(prompt, line)].flat()) {
        outputs.push(await shell(host, `{ ${filled}; } 2>&1`).catch((error: unknown) => this.#fail(error)));
        this.#t.comment(`${prompt}# ${line}\n${outputs.at(-1)}`);
      }
    }
    return outputs;
  }

  /** Runs a command as soon as Docker has the network. */
  async onceReady(host: SystemdHost, line: string): Promise<void> {
    const hasNetwork = async (): Promise<boolean> =>
      /overlayd/.test(await outputOf(host, 'docker network ls -f name=web'));
    await until('Docker has the network', WAIT_MS, hasNetwork);
    await shell(host, line);
  }

  async #fail(error: unknown): Promise<never> {
    for (const host of [this.server, this.spare, ...this.homes])
      this.#t.comment(await outputOf(host, 'overlayd status; overlayd peers; overlayd doctor'));
    throw error;
  }

  swapServers(): void {
    [this.server, this.spare] = [this.spare, this.server];
  }

  /** Leaves a machine as if it had been reinstalled with this host name. */
  async reinstall(host: SystemdHost, name: string): Promise<void> {
    await outputOf(host, 'systemctl kill -s KILL overlayd; systemctl disable --now overlayd');
    await outputOf(host, 'docker ps -aq | xargs -r docker rm -f');
    await shell(
      host,
      `systemctl stop docker && rm -rf /run/docker-data/network /var/lib/overlayd && systemctl start docker &&
        : >/etc/overlayd/overlayd.yaml && nsenter -t 1 -u hostname ${name}`,
    );
  }

  async untilSays(host: SystemdHost, commands: readonly string[], advice: RegExp): Promise<void> {
    for (const command of commands) {
      let output = '';
      const says = async (): Promise<boolean> =>
        advice.test((output = (await outputOf(host, `overlayd ${command}`)).replaceAll(/\s+/g, ' ')));
      await until(`${command} gives the advice`, WAIT_MS, says).catch(() => {});
      this.#t.match(output, advice, `${command} gives the advice`);
    }
  }

  /** Starts one more container on each host. */
  async check(what: string, serverName: string): Promise<void> {
    const hosts = [this.server, ...this.homes];
    const names = [serverName, 'home', 'cabin'];
    for (const [index, host] of hosts.entries()) {
      const expected = names.filter((_, other) => other !== index).map((name) => `${name} alive`);
      await until(`${what}: ${names[index]} lists ${expected.join()}`, WAIT_MS, async () => {
        const peers = JSON.parse(await shell(host, 'overlayd peers -o json || echo []')) as Peer[];
        const listed = peers.flatMap(({ name, state }) => (state === 'left' ? [] : `${name} ${state}`));
        return listed.sort().join() === expected.sort().join();
      }).catch((error: unknown) => this.#fail(error));
    }
    const fetch = ['curl', '-s', '-m', '3', `http://${ipOf(this.server)}/`];
    await until(
      `${what}: the port answers`,
      WAIT_MS,
      async () => (await this.#client.exec(fetch)).stdout === 'Hello',
    );
    const addresses: string[] = [];
    for (const host of hosts) {
      await this.onceReady(host, 'docker run -d --init --network web busybox sleep 9999');
      const format = '{{.NetworkSettings.Networks.web.IPAddress}}';
      addresses.push(
        ...(await shell(host, `docker inspect -f '${format}' $(docker ps -q)`)).trim().split('\n'),
      );
    }
    this.#t.equal(new Set(addresses).size, addresses.length, `${what}: ${addresses.join(' ')} are unique`);
    const fromCabin = 'docker exec $(docker ps -ql) busybox timeout 3 wget -qO- http://site/';
    await until(
      `${what}: the homes reach each other`,
      WAIT_MS,
      async () => (await outputOf(this.homes[1], fromCabin)) === 'Hello',
    );
  }
}

rootTest('the procedures of the guide keep a cluster with hosts at home working', PROBLEM, async (t) => {
  const cluster = await Cluster.start(t);
  const { homes } = cluster;
  const [home] = homes;
  const byPrompt = (prompt: string, line: string): SystemdHost | readonly SystemdHost[] =>
    ({ server: cluster.server, new: cluster.spare })[prompt] ??
    (line.startsWith('overlayd join') ? homes : home);
  await cluster.check('at the start', 'server');

  // A worker keeps its name when it moves. The last server stays an administrator, which can rename itself.
  for (const role of ['worker', 'administrator']) {
    const isWorker = role === 'worker';
    await cluster.reinstall(cluster.server, 'new');
    await cluster.reinstall(cluster.spare, 'server');
    const advice = /"Replace the only server".*"leave --forget"/;
    await cluster.untilSays(home, ['doctor', 'status', 'invite'], advice);
    await cluster.follow('Replace the only server', (prompt, line) =>
      line.includes('demote') && !isWorker ? [] : byPrompt(prompt, line),
    );
    cluster.swapServers();
    await cluster.check(`after the replacement with the ${role}`, 'server');

    await cluster.follow('Back up a host', byPrompt);
    await shell(cluster.server, 'docker ps -q | xargs docker rm -f');
    await cluster.follow('Restore a host', byPrompt);
    await cluster.check(`after the restore of the ${role}`, 'server');

    await shell(cluster.server, 'docker ps -q | xargs docker rm -f');
    if (isWorker) await shell(cluster.server, "echo 'node-name: server' >>/etc/overlayd/overlayd.yaml");
    await cluster.follow('Move a host', byPrompt);
    cluster.swapServers();
    await cluster.check(`after the move of the ${role}`, isWorker ? 'server' : 'new');
    t.equal(/is a worker/.test(await outputOf(cluster.server, 'overlayd status')), isWorker);
  }
  const backup = readFileSync(join(cluster.spare.directory, 'overlayd.tgz'));

  await cluster.follow('Rename a host', byPrompt);
  await cluster.check('after the renaming', 'gate');

  // The backup lacks the server's later names, and starts on a third one without a claim.
  await cluster.reinstall(cluster.spare, 'third');
  await cluster.reinstall(cluster.server, 'lost');
  cluster.swapServers();
  writeFileSync(join(cluster.server.directory, 'overlayd.tgz'), backup);
  await shell(cluster.server, 'tar -C / -xzf overlayd.tgz && systemctl enable --now overlayd');
  await cluster.untilSays(cluster.server, ['doctor', 'status', 'invite'], /replaces "server".*claim-state/);
  t.match(await outputOf(cluster.server, 'overlayd claim-state'), /while overlayd is running/);
  await shell(cluster.server, 'systemctl stop overlayd && overlayd claim-state && systemctl start overlayd');
  await cluster.untilSays(cluster.server, ['doctor', 'status'], /"Move a host"/);
  for (const each of homes) await shell(each, `overlayd join ${ipOf(cluster.server)}`);
  await cluster.check('after the move of an old backup', 'third');

  await cluster.follow('Plan maintenance', () => home);
  await cluster.check('after the maintenance', 'third');

  for (const host of [cluster.server, ...homes])
    await shell(host, 'docker ps -q -f ancestor=busybox | xargs docker rm -f');
  await cluster.follow('Enlarge a network', byPrompt);
  expectMatch(t, await shell(cluster.server, 'overlayd networks inspect web'), '10.80.0.0/16');
  await cluster.check('after the enlargement', 'third');

  await cluster.reinstall(cluster.spare, 'b');
  await shell(cluster.spare, `overlayd join ${await shell(cluster.server, 'overlayd invite -q')}`);
  await cluster.reinstall(cluster.spare, 'b');
  await shell(cluster.server, `echo '${ipOf(cluster.spare)} b' >>/etc/hosts`);
  t.match((await cluster.follow('Replace a host', () => cluster.server))[0], /^joined cluster .*; 4 hosts/m);

  const headings = readFileSync(new URL(PAGE, PROGRAM_ROOT), 'utf8').match(/(?<=^## ).*/gm)!;
  t.strictSame([...cluster.followed].sort(), headings.sort(), 'every procedure has run');
});
