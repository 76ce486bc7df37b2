/**
 * Types the README's commands on two hosts that boot Debian 13 with its own systemd, Docker, Compose and
 * sshd, and reports the seconds of each. One host has ufw, and the other has firewalld and NetworkManager.
 * Only the commands that overlayd prints or the README names open their ports.
 */
import { existsSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import {
  bareHostsProblem,
  buildPackage,
  outputOf,
  promptedCommands,
  save,
  shell,
  shellOf,
  startBareHosts,
} from '../docker/bare-hosts.ts';
import type { HostName } from '../docker/bare-hosts.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { typed } from '../docker/terminal.ts';
import { rootTest } from '../netns/support/guard.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { tokenIn } from '../netns/support/cluster/tokens.ts';

interface Firewall {
  /** The command that opens the ports, given the output of `init` or `join`. */
  opening(output: string): string | undefined;
  install(t: Test, host: SystemdHost): Promise<void>;
}

const DEBIAN = fileURLToPath(new URL('.cache/debian13/root', PROGRAM_ROOT));
const INSTALL = 'DEBIAN_FRONTEND=noninteractive apt-get install -y --no-download --no-install-recommends';

const UFW: Firewall = {
  opening: (output) => /Run\s+"(ufw [^"]+)"/.exec(output)?.[1],
  async install(t, host) {
    await shell(host, `${INSTALL} ufw && ufw allow ssh && ufw enable`);
    t.match(await shell(host, 'ufw status verbose'), 'deny (incoming)', 'ufw blocks all other ports');
  },
};

const UFW_AS_IN_README: Firewall = {
  ...UFW,
  opening: () => /`(ufw [^`]+)`/.exec(readFileSync(new URL('README.md', PROGRAM_ROOT), 'utf8'))?.[1],
};

const FIREWALLD: Firewall = {
  opening: (output) => /Run\s+"(firewall-cmd [^"]+)"/.exec(output)?.[1],
  async install(t, host) {
    await shell(host, `${INSTALL} firewalld network-manager`);
    const ipv4 = `ip4 ${host.host.ipv4}/24 gw4 "$(ip route show default | cut -d' ' -f3)"`;
    await shell(
      host,
      `nmcli connection add type ethernet con-name uplink ifname eth0 ${ipv4} ip6 ${host.host.ipv6}/64`,
    );
    // Docker looks for firewalld when it starts.
    await shell(host, 'nmcli connection up uplink && systemctl restart docker');
    const zone = await shell(host, 'firewall-cmd --get-zone-of-interface=eth0');
    t.equal(zone, 'public\n', 'NetworkManager has put the uplink into the default zone');
  },
};

/** Makes "ssh b" work on host a. */
async function allowLogin({ a, b }: Readonly<Record<HostName, SystemdHost>>): Promise<void> {
  const key = await shell(
    a,
    `ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 && cat ~/.ssh/id_ed25519.pub`,
  );
  await shell(b, `mkdir -p ~/.ssh && echo '${key}' >~/.ssh/authorized_keys`);
  await shell(a, `echo ${b.host.ipv4} b >>/etc/hosts && ssh -n -o StrictHostKeyChecking=accept-new b true`);
}

async function typeReadme(t: Test, firewalls: Readonly<Record<HostName, Firewall>>): Promise<void> {
  const hosts = await startBareHosts(t, buildPackage, { system: DEBIAN });
  for (const name of ['a', 'b'] as const) {
    t.match(await shell(hosts[name], 'cat /etc/debian_version'), /^13\./, `${name} runs Debian 13`);
    const writable =
      'find /proc/sys /sys/kernel /sys/module -path /proc/sys/net -prune -o -type f -writable -print';
    t.equal(await shell(hosts[name], writable), '', `${name} cannot write this machine's kernel settings`);
    await firewalls[name].install(t, hosts[name]);
  }
  await allowLogin(hosts);
  save(hosts.a, 'compose.yaml', new DocumentedCommands('README.md', 'Start').code('yaml'));
  let output = '';
  for (const [name, line] of promptedCommands('README.md')) {
    const command = line.includes('ovd1.') ? line.replace('ovd1.…', tokenIn(output)) : line;
    const startMs = performance.now();
    output = await typed(shellOf(hosts[name]), command);
    t.comment(`${((performance.now() - startMs) / 1000).toFixed(1)} s: ${name}# ${line}`);
    if (!/overlayd (init|join)/.test(line)) continue;
    const opening = firewalls[name].opening(output);
    if (opening === undefined) throw new Error(`no command opens the ports after ${JSON.stringify(output)}`);
    t.comment(`${name}# ${opening}`);
    await shell(hosts[name], opening);
  }
  t.match(output, /3 packets received/);
  t.match(await shell(hosts.b, 'overlayd networks inspect hello'), /^encrypted +yes/m);
  for (const [name, host] of Object.entries(hosts)) {
    t.match(await outputOf(host, 'overlayd doctor'), /no problems found/, `the doctor of ${name} is clean`);
  }
}

const PROBLEM = bareHostsProblem() ?? (existsSync(DEBIAN) ? undefined : `Debian 13 is not in ${DEBIAN}`);

rootTest('a host with ufw joins a host with firewalld', PROBLEM, (t) =>
  typeReadme(t, { a: FIREWALLD, b: UFW }),
);
rootTest('a host with firewalld joins a host with ufw', PROBLEM, (t) =>
  typeReadme(t, { a: UFW_AS_IN_README, b: FIREWALLD }),
);
