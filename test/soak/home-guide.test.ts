/**
 * Runs the commands of the guides "A server and machines at home" and "Phones and laptops" with Docker behind
 * a router. The server's firewall opens only the ports that the guides name.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { IMPORT_NGINX, bareHostStarter, bareHostsProblem, outputOf, shell } from '../docker/bare-hosts.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { runtimeDirectory, runtimeProblem } from '../docker/runtime-host.ts';
import { ANSWER_SECONDS } from '../netns/support/traffic/answers.ts';
import { nft } from '../netns/support/overlay/gateway-host.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import {
  HOME_PROGRAMS,
  Home,
  addServer,
  makePublic,
  publicIpOf,
  serveAddress,
} from '../netns/support/cluster/homes.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { WAIT_MS, tokenIn } from '../netns/support/cluster/tokens.ts';

const PAGE = 'docs/guides/home.md';
const PHONES = 'docs/guides/phones.md';
const TEXT = [PAGE, PHONES].map((page) => readFileSync(new URL(page, PROGRAM_ROOT), 'utf8')).join('');
const SERVER_IP = '203.0.113.1';
const [SERVER_IPV6, CLIENT_IPV6] = ['2001:db8::1', '2001:db8::2'];
const commandsOf = (heading: string) => new DocumentedCommands(PAGE, heading).prompted();
const COMMANDS = ['Connect the hosts', 'Create a network', 'Start the application'].flatMap(commandsOf);
const MAIL = "Send from the server's address";
/** The test asks its own server instead of this site. */
const ADDRESS_SITE = /http:\/\/\S+\/ip$/;
const SITE_IP = '198.18.0.1';
const MAIL_IMAGE = `FROM nginx
COPY default.conf /etc/nginx/conf.d/
`;
const DATABASE = `services:
  db:
    image: busybox
    command: sh -c 'echo rows >index.html && exec httpd -f'
    networks: [data]
  client:
    image: busybox
    command: busybox timeout 3 wget -qO- http://db/
    networks: [data]
networks:
  data: { name: data, driver: overlayd, ipam: { driver: overlayd } }
`;
const PROBLEM =
  bareHostsProblem() ??
  missing([...HOME_PROGRAMS, 'curl', 'dig', 'docker-compose', 'nginx', 'openssl']) ??
  runtimeProblem('wireguard');

/**
 * Tests have no registry, so the base image of the guide's Dockerfile is made here. It has the programs of
 * the packages already, and an apt-get that does nothing.
 */
const IMPORT_DEBIAN = `cd "$(mktemp -d)" && mkdir -p bin usr/bin run tmp var && ln -s /run var/run &&
  unpacked=${runtimeDirectory('wireguard')}/../unpacked && libraries=$(echo $unpacked/usr/lib/*-linux-gnu) &&
  cp -L $unpacked/usr/bin/wg $unpacked/usr/bin/wg-quick $unpacked/usr/bin/wireguard-go $unpacked/usr/sbin/dnsmasq \\
    $(command -v bash) $(command -v busybox) $(command -v ip) $(command -v iptables) bin &&
  for library in $(for each in bin/*; do LD_LIBRARY_PATH=$libraries ldd $each; done 2>&1 | grep -o '/[^ ]*\\.so[^ ]*' | sort -u); do
    install -D $library .\${library#$unpacked}; done &&
  cp -rL --parents /etc/passwd /etc/group /usr/lib/*-linux-gnu/xtables . &&
  for name in $(busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done &&
  printf '#!/bin/sh\\n' >bin/apt-get && chmod 755 . bin/apt-get && tar -c . | docker import - debian:stable-slim`;

rootTest('a server with Docker and a public address', PROBLEM, (t) => followGuide(t, false));
rootTest('a server without Docker behind 1:1 NAT', PROBLEM, (t) => followGuide(t, true));

async function followGuide(t: Test, isInCloud: boolean): Promise<void> {
  const start = await bareHostStarter(t);
  const [server, home, cabin] = [await start('server'), await start('home'), await start('cabin')];
  const { testbed } = server.host;
  const house = await Home.create(testbed, { hasRandomPorts: true });
  house.plugIn(home.host, 10);
  (await Home.create(testbed, { hasRandomPorts: true })).plugIn(cabin.host, 10);
  let serverIp = isInCloud ? await placeInCloud(server.host) : publicIpOf(makePublic(server.host));
  if (isInCloud) await shell(server, 'systemctl stop docker && rm -f /run/docker.sock');
  await openOnlyDocumentedPorts(server.host);
  const client = await addServer(testbed);
  await shell(home, IMPORT_NGINX);
  mkdirSync(join(home.directory, 'site'));
  const config = new DocumentedCommands(PAGE, 'Start the application').code('nginx');
  writeFileSync(join(home.directory, 'site/default.conf'), config);

  const hosts: Record<string, SystemdHost> = { server, home, cabin };
  const visit = async (address = serverIp): Promise<string> => {
    const line = COMMANDS.find(([name]) => name === 'client')![1].replace(SERVER_IP, address);
    return (await client.exec(['sh', '-c', `${line} -s -m 3`])).stdout;
  };
  const untilGreeted = (what: string): Promise<unknown> =>
    until(what, WAIT_MS, async () => (await visit()) === `Hello, ${publicIpOf(client)}\n`);

  const follow = async (commands: typeof COMMANDS): Promise<void> => {
    let token = '';
    for (const [name, line] of commands) {
      if (name === 'client') continue;
      const isInit = line.startsWith('overlayd init');
      const command = isInit && isInCloud ? inlineCommand('init --advertise-addr') : line;
      const filled = command.replace('ovd1.…', token).replace(SERVER_IP, serverIp);
      const output = await shell(hosts[name]!, `{ ${filled}; } 2>&1`);
      if (line.includes('demote')) t.notMatch(output, /warning/, 'the unused default network is no risk');
      if (output.includes('ovd1.')) token = tokenIn(output);
      if (line.startsWith('overlayd')) t.comment(`${name}# ${command}\n${output}`);
    }
  };
  await follow(COMMANDS);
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

  await shell(cabin, 'apt install ./overlayd_*.deb');
  const visits: string[] = [];
  let isLimited = false;
  const limiting = follow(commandsOf('Limit the server')).finally(() => (isLimited = true));
  await Promise.all([
    limiting,
    until('the server is a worker', 3 * WAIT_MS, async () => visits.push(await visit()) > 0 && isLimited),
  ]);
  t.same([...new Set(visits)], [`Hello, ${publicIpOf(client)}\n`], 'the port stays open during the demotion');
  await checkLimits(t, server, home, cabin);
  await sendFromServer(t, server, home, client, serverIp);
  if (!isInCloud) await reachNas(t, hosts, house);
  for (const [name, host] of Object.entries(hosts)) {
    const output = await shell(host, 'overlayd peers; overlayd doctor; echo "exit code $?"');
    t.comment(output);
    t.match(output, /exit code 0$/m, `the doctor finds no error on the host ${name}`);
  }

  await connectPhone(t, home, client, serverIp);
  if (!isInCloud) {
    const resolveTo = (ip: string): Promise<string> =>
      shell(home, `echo '${ip} srv.example.org' >/etc/hosts`);
    await resolveTo(serverIp);
    const printed = await shell(home, inlineCommand('invite --addr'));
    for (const [name, line] of commandsOf('Give the server a DNS name')) await shell(hosts[name]!, line);
    const configured = await shell(home, 'tail -n 1 /etc/overlayd/overlayd.yaml');
    t.match(printed, `  ${configured}`, 'invite prints the line of the guide');
    serverIp = '198.51.100.201';
    makePublic(server.host, serverIp);
    await resolveTo(serverIp);
    await until('the home follows the name', 3 * WAIT_MS, async () => (await visit()).startsWith('Hello'));
    t.pass('the application answers at the new address of the server');
  }

  await house.changePublicIp('198.51.100.200');
  await untilGreeted('the application answers after the home has got another address');
  t.pass('the application answers after the home has got another address');

  await shell(home, inlineCommand('services unpublish'));
  await until('the port is closed', WAIT_MS, async () => (await visit()) === '');
  t.pass('the port is closed again');
}

/** Compose starts a database in the second home, on a network that the server only relays. */
async function checkLimits(
  t: Test,
  server: SystemdHost,
  home: SystemdHost,
  cabin: SystemdHost,
): Promise<void> {
  for (const line of ['invite', 'peers rm home', 'networks rm web --force'])
    t.match(await outputOf(server, `overlayd ${line}`), /on an administrator: cabin.* home/, line);
  for (const { directory } of [home, cabin]) writeFileSync(join(directory, 'compose.yaml'), DATABASE);
  await shell(cabin, 'docker compose -p shop up -d db');
  const fetch = 'docker compose -p shop run --rm -T client';
  await until('the homes share the network', WAIT_MS, async () =>
    /^rows$/m.test(await outputOf(home, fetch)),
  );
  t.match(await outputOf(server, 'overlayd networks attach data'), /may not use network "data"/);
}

/** The site is outside the test bed's public subnet, because a host's LAN is not `internet`. */
async function addSite(machine: Host): Promise<void> {
  machine.ip('addr', 'add', SITE_IP, 'dev', 'lo');
  const isPublic = (host: Host): boolean => host.ip('addr', 'show', 'eth0').includes(`${publicIpOf(host)}/`);
  for (const host of machine.testbed.hosts)
    if (host !== machine && isPublic(host)) host.ip('route', 'add', SITE_IP, 'via', publicIpOf(machine));
  await serveAddress(machine, 80);
}

/** nginx stands for the mail server. */
async function sendFromServer(
  t: Test,
  server: SystemdHost,
  home: SystemdHost,
  client: Host,
  serverIp: string,
): Promise<void> {
  await addSite(client);
  const directory = join(home.directory, 'mail');
  mkdirSync(directory);
  writeFileSync(join(directory, 'Dockerfile'), MAIL_IMAGE);
  writeFileSync(join(directory, 'default.conf'), 'server { listen 25; return 200 $remote_addr; }');
  await shell(home, 'docker build -t my-mail-server mail');
  const url = `http://${SITE_IP}/`;
  const outputs: string[] = [];
  for (const [, line] of commandsOf(MAIL))
    outputs.push(await shell(home, `${line.replace(ADDRESS_SITE, url)} 2>&1`));
  t.comment(outputs.join('\n'));
  t.ok(outputs.includes(serverIp), "the first connection has the server's address");
  const visit = ['curl', '-s', '-m3', `http://${serverIp}:25/`];
  const isVisited = async (): Promise<boolean> => (await client.exec(visit)).stdout === publicIpOf(client);
  await t.resolves(until('the mail server sees the address of its client', WAIT_MS, isVisited));

  const sourceOn = (network: string, seconds = ANSWER_SECONDS): Promise<string> =>
    outputOf(
      home,
      `docker run --rm --init --network ${network} busybox busybox timeout ${seconds} wget -qO- ${url}`,
    );
  const homeIp = await shell(home, `curl -s ${url}`);
  await shell(home, inlineCommand('networks update web --opt egress-via=internet'));
  t.equal(await sourceOn('web'), serverIp, 'an existing network gets the option');
  await shell(home, inlineCommand('networks update web --opt egress-via=none'));
  t.equal(await sourceOn('web'), homeIp, 'the option is off again');

  const inspect = (): Promise<string> => shell(home, inlineCommand('networks inspect mail'));
  t.match(await inspect(), 'server to internet');
  await shell(server, 'systemctl stop overlayd');
  await until('the internet is unreachable', WAIT_MS, async () => {
    const output = await sourceOn('mail', 3);
    if (output === homeIp) t.fail('a connection has left from home');
    return /No route to host|unreachable/.test(output);
  });
  t.match(await inspect(), 'no host to internet');
  await shell(server, 'systemctl start overlayd');
  await t.resolves(
    until('the server is back', WAIT_MS, async () => (await sourceOn('mail', 3)) === serverIp),
  );
}

async function reachNas(t: Test, hosts: Record<string, SystemdHost>, house: Home): Promise<void> {
  const [server, home] = [hosts['server']!, hosts['home']!];
  for (const host of [await house.addHost(20), house.router, home.host]) await serveAddress(host, 5000);
  let output = '';
  for (const [name, line] of commandsOf('Reach a NAS from the server')) {
    if (name === 'server')
      await until('Docker has the network', WAIT_MS, async () =>
        (await shell(server, 'docker network ls')).includes(' nas '),
      );
    t.comment((output = await shell(hosts[name]!, `${line} 2>&1`)));
  }
  t.equal(output, `${house.subnet}.10`, 'the NAS sees the home host as its client');

  const reaches = async (last: number, seconds = 3): Promise<boolean> => {
    const fetch = `busybox timeout ${seconds} wget -qO- http://${house.subnet}.${last}:5000/`;
    return /^[\d.]+$/.test(await outputOf(server, `docker run --rm --init --network nas busybox ${fetch}`));
  };
  const setDestination = (text: string): Promise<string> =>
    shell(home, `overlayd networks update nas --opt egress-via=${house.subnet}.${text}@home`);
  await setDestination('0/24');
  t.same(
    [await reaches(20, ANSWER_SECONDS), await reaches(1), await reaches(10)],
    [true, false, false],
    'a wider option opens neither the router nor the home host',
  );
  await setDestination('20');
  const rule = `DOCKER-USER -i overlayd0 -d ${house.subnet}.20 -j DROP`;
  await shell(home, `iptables -I ${rule}`);
  t.notOk(await reaches(20), "the home host's firewall applies");
  await shell(home, `iptables -D ${rule}`);
}

/** The phone is a host of the internet that runs wireguard-go with the guide's file. */
async function connectPhone(t: Test, home: SystemdHost, phone: Host, serverIp: string): Promise<void> {
  const section = new DocumentedCommands(PHONES, 'Start WireGuard at home');
  let ofContainer = section.code('ini');
  let ofPhone = new DocumentedCommands(PHONES, 'Connect a device').code('ini');
  await shell(home, `mkdir vpn && ${IMPORT_DEBIAN}`);
  writeFileSync(join(home.directory, 'vpn/Dockerfile'), section.code('dockerfile'));
  for (const [, line] of section.prompted()) {
    const output = await shell(home, line);
    for (const [, name = '', secret, key] of output.matchAll(/^(vpn|phone) (\S+) (\S+)$/gm)) {
      const fill = (text: string): string =>
        text
          .replace(`${name.toUpperCase()}-PRIVATE-KEY`, secret!)
          .replace(`${name.toUpperCase()}-PUBLIC-KEY`, key!);
      [ofContainer, ofPhone] = [fill(ofContainer), fill(ofPhone)];
      writeFileSync(join(home.directory, 'vpn/wg0.conf'), ofContainer, { mode: 0o600 });
    }
  }
  const file = join(phone.scratch, 'wg0.conf');
  writeFileSync(file, ofPhone.replace(SERVER_IP, serverIp), { mode: 0o600 });
  const valueOf = (key: string): string => new RegExp(`^${key} = (.*)`, 'm').exec(ofPhone)![1]!;
  // wg-quick would change this machine's resolver, and wireguard-go keeps its socket in /run.
  const script = `set -e; PATH=${runtimeDirectory('wireguard')}:$PATH; mount -t tmpfs tmpfs /run
    wireguard-go -f wg0 & until [ -S /run/wireguard/wg0.sock ]; do sleep 0.1; done
    wg-quick strip ${file} | wg setconf wg0 /dev/stdin
    ip address add ${valueOf('Address')} dev wg0; ip link set wg0 up mtu ${valueOf('MTU')}
    for subnet in ${valueOf('AllowedIPs').replaceAll(',', '')}; do ip route add $subnet dev wg0; done; wait`;
  const app = phone.spawn(['unshare', '--mount', '--pid', '--fork', '--kill-child', 'sh', '-c', script]);
  t.teardown(() => app.stop('SIGKILL'));

  const open = async (name: string, pattern: RegExp): Promise<void> => {
    let seen = '';
    const lookup = `dig +short +time=2 +tries=1 @${valueOf('DNS')} ${name}`;
    const visit = `ip=$(${lookup}); echo $ip; curl -ks -m 3 --resolve ${name}:443:$ip https://${name}/`;
    await until(`the phone opens ${name}`, WAIT_MS, async () =>
      pattern.test((seen = (await phone.exec(['sh', '-c', visit])).stdout)),
    ).catch(async () => t.comment(app.log(), await shell(home, 'docker logs vpn 2>&1')));
    t.match(seen, pattern, `the phone opens ${name}`);
  };
  await open(/`https:\/\/(\w+\.web)\/`/.exec(TEXT)![1]!, /^10\.80\.\S+\nHello, 10\.80\./);
  await shell(
    home,
    'docker run -d --network web -l overlayd.service=shop -v "$PWD/site:/etc/nginx/conf.d:ro" nginx',
  );
  await open('shop.web', /^10\.80\.(8|9|10|11)\.\d+\nHello, 10\.80\./);
  await open('tasks.shop.web', /^10\.80\.\S+\nHello, 10\.80\./);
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
  const sentences = TEXT.match(/^.*in the server's firewall[ ,].*/gim) ?? [];
  const rules = Array.from(
    sentences.join().matchAll(/(TCP|UDP) (\d+)/g),
    ([, protocol = '', port]) => `${protocol.toLowerCase()} dport ${port} accept;`,
  );
  await nft(
    host.namespace,
    `table inet provider {
      chain pre { type filter hook prerouting priority -150; ${rules.join(' ')} iifname eth0 ct state new drop; }
    }`,
  );
}
