/**
 * Runs the commands of the guide "A server and machines at home" with Docker behind a router. The server's
 * firewall opens only the ports that the guide names.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import type { Host } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { bareHostsProblem, shell, startBareHosts } from '../docker/bare-hosts.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { nft } from '../netns/gateway-host.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { HOME_PROGRAMS, Home, addServer, makePublic, publicIpOf } from '../netns/homes.ts';
import { WAIT_MS, tokenIn } from '../netns/tokens.ts';

tap.setTimeout(1_200_000);

const PAGE = 'docs/guides/home.md';
const TEXT = readFileSync(new URL(PAGE, PROGRAM_ROOT), 'utf8');
const SERVER_IP = '203.0.113.1';
const [SERVER_IPV6, CLIENT_IPV6] = ['2001:db8::1', '2001:db8::2'];
const COMMANDS = Array.from(
  TEXT.matchAll(/^(server|home|client)[#$] (.*)/gm),
  ([, name, line = '']) => [name as 'server' | 'home' | 'client', line] as const,
);
const PROBLEM = bareHostsProblem() ?? missing([...HOME_PROGRAMS, 'curl', 'nginx', 'openssl']);

/** Like the official image, this one runs nginx in the foreground with the files of conf.d. */
const IMPORT_NGINX = `cd "$(mktemp -d)" && mkdir -p etc/nginx run var/lib/nginx var/log/nginx &&
  cp -L --parents /etc/passwd /etc/group /usr/sbin/nginx $(ldd /usr/sbin/nginx | grep -o '/[^ ]*') . &&
  echo 'daemon off; events {} http { include /etc/nginx/conf.d/*.conf; }' >etc/nginx/nginx.conf &&
  chmod 755 . && tar -c . | docker import -c 'CMD ["/usr/sbin/nginx"]' - nginx`;

rootTest('a server with Docker and a public address', PROBLEM, (t) => followGuide(t, false));
rootTest('a server without Docker behind 1:1 NAT', PROBLEM, (t) => followGuide(t, true));

async function followGuide(t: Test, isInCloud: boolean): Promise<void> {
  const { a: server, b: home } = await startBareHosts(t);
  const { testbed } = server.host;
  const house = await Home.create(testbed, { hasRandomPorts: true });
  house.plugIn(home.host, 10);
  const serverIp = isInCloud ? await placeInCloud(server.host) : publicIpOf(makePublic(server.host));
  if (isInCloud) await shell(server, 'systemctl stop docker && rm -f /run/docker.sock');
  await openOnlyDocumentedPorts(server.host);
  const client = await addServer(testbed);
  await shell(home, IMPORT_NGINX);
  mkdirSync(join(home.directory, 'site'));
  const config = new DocumentedCommands(PAGE, 'Start the application').code('nginx');
  writeFileSync(join(home.directory, 'site/default.conf'), config);

  const hosts = { server, home };
  const visit = async (address = serverIp): Promise<string> => {
    const line = COMMANDS.find(([name]) => name === 'client')![1].replace(SERVER_IP, address);
    return (await client.exec(['sh', '-c', `${line} -s -m 3`])).stdout;
  };
  const untilGreeted = (what: string): Promise<unknown> =>
    until(what, WAIT_MS, async () => (await visit()) === `Hello, ${publicIpOf(client)}\n`);

  let token = '';
  for (const [name, line] of COMMANDS) {
    if (name === 'client') continue;
    const isInit = line.startsWith('overlayd init');
    const command = isInit && isInCloud ? inlineCommand('init --encrypted --advertise-addr') : line;
    const filled = command.replace('ovd1.…', token).replace(SERVER_IP, serverIp);
    const output = await shell(hosts[name], `{ ${filled}; } 2>&1`);
    if (isInit) token = tokenIn(output);
    if (line.startsWith('overlayd')) t.comment(`${name}# ${command}\n${output}`);
  }
  await untilGreeted('the application sees the address of the client');
  t.pass('the application answers on port 443 of the server, and sees the address of the client');
  if (!isInCloud) {
    server.host.ip('addr', 'add', `${SERVER_IPV6}/64`, 'dev', 'eth0', 'nodad');
    server.host.ip('addr', 'add', 'fe80::2/64', 'dev', 'eth0', 'nodad');
    client.ip('addr', 'add', `${CLIENT_IPV6}/64`, 'dev', 'eth0', 'nodad');
    const isGreeted = async (): Promise<boolean> =>
      (await visit(`[${SERVER_IPV6}]`)) === `Hello, ${CLIENT_IPV6}\n`;
    await until('the application answers an IPv6 client', WAIT_MS, isGreeted);
    t.pass('the application sees the address of an IPv6 client, although the home has no IPv6');
  }
  for (const [name, host] of Object.entries(hosts)) {
    const output = await shell(host, 'overlayd peers; overlayd doctor; echo "exit code $?"');
    t.comment(output);
    t.match(output, /exit code 0$/m, `the doctor finds no error on the host ${name}`);
  }

  await house.changePublicIp('198.51.100.200');
  await untilGreeted('the application answers after the home has got another address');
  t.pass('the application answers after the home has got another address');

  await shell(home, inlineCommand('services unpublish'));
  await until('the port is closed', WAIT_MS, async () => (await visit()) === '');
  t.pass('the port is closed again');
}

/** A command that the guide gives in its text. */
function inlineCommand(start: string): string {
  const command = new RegExp(`\`(overlayd ${start}[^\`]*)\``).exec(TEXT)?.[1];
  if (command === undefined) throw new Error(`${PAGE} does not mention "overlayd ${start}"`);
  return command;
}

/** Moves a host behind a router that forwards all ports to it. Returns the public address. */
async function placeInCloud(host: Host): Promise<string> {
  const cloud = await Home.create(host.testbed, { subnet: '10.0.1' });
  cloud.plugIn(host, 10);
  await nft(cloud.router.namespace, 'add rule ip home pre iifname eth0 dnat to 10.0.1.10');
  return cloud.publicIp;
}

/** Like a security group, the rules also apply to forwarded packets. */
async function openOnlyDocumentedPorts(host: Host): Promise<void> {
  const sentence = /^In the server's firewall.*/m.exec(TEXT)?.[0] ?? '';
  const rules = Array.from(
    sentence.matchAll(/(TCP|UDP) (\d+)/g),
    ([, protocol = '', port]) => `${protocol.toLowerCase()} dport ${port} accept;`,
  );
  await nft(
    host.namespace,
    `table inet provider {
      chain pre { type filter hook prerouting priority -150; ${rules.join(' ')} iifname eth0 ct state new drop; }
    }`,
  );
}
