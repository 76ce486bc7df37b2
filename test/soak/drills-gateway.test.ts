/** Drills for what the gateway reports: outbound access, published ports, DNS and isolation. */
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { isClean, runDrill } from '../drills/drill.ts';
import type { Fix } from '../drills/drill.ts';
import { RIGHTS, testbedFor } from '../netns/support/cluster.ts';
import { FIREWALL_PROGRAMS, FirewallHost, OTHER_PORT } from '../netns/support/hosts/firewall-hosts.ts';
import { attachBlue } from '../netns/support/overlay/gateway-host.ts';
import { netnsTest, rootTest } from '../netns/support/guard.ts';
import { tokenIn } from '../netns/support/cluster/tokens.ts';

const PROGRAMS = [...FIREWALL_PROGRAMS, 'iptables-legacy', 'dig'];
const GATEWAY = '10.88.0.1';
const WEB = '10.88.1.2';

interface Scene {
  readonly at: FirewallHost;
  readonly outside: FirewallHost;
  readonly getsOut: () => Promise<boolean>;
  readonly resolves: () => Promise<boolean>;
  readonly isPublished: (port?: number) => Promise<boolean>;
  readonly isHostClosed: () => Promise<boolean>;
}

/** The container `web` has an address of each family, and publishes its port 80 as 8080 and 8081. */
async function sceneFor(
  t: Test,
  prepare: (at: FirewallHost) => Promise<unknown> = async () => undefined,
): Promise<Scene> {
  const bed = testbedFor(t);
  const [at, outside] = [await FirewallHost.add(bed), await FirewallHost.add(bed)];
  await at.type('sysctl -qw net.ipv6.conf.all.forwarding=1');
  await prepare(at);
  await at.startDaemon();
  await at.type(
    `overlayd networks create blue --subnet 10.88.0.0/16 --gateway ${GATEWAY} --subnet fd42::/64`,
  );
  await at.attach('web', 'blue', `--ip ${WEB} -p 8080:80 -p 8081:80`);
  await Promise.all([at.listen(80, 'web'), at.listen(), outside.listen()]);
  const all = async (attempts: Promise<boolean>[]): Promise<boolean> =>
    (await Promise.all(attempts)).every(Boolean);
  const { ipv4, ipv6 } = outside.host;
  const dig = (flag: string): string => `dig +short +tries=1 +time=2 ${flag} @${GATEWAY} web | grep ${WEB}`;
  return {
    at,
    outside,
    getsOut: () => all([ipv4, ipv6].map((ip) => at.connects(ip, OTHER_PORT, 'web'))),
    resolves: () => all(['+notcp', '+tcp'].map((flag) => at.succeeds(dig(flag), 'web'))),
    isPublished: (port = 8080) => outside.connects(at.host.ipv4, port),
    isHostClosed: async () => !(await at.connects(at.host.ipv4, OTHER_PORT, 'web')),
  };
}

const chain = (hook: string, body: string): string =>
  `nft 'add table inet mine; add chain inet mine ${hook} { type filter hook ${hook} priority 0; ${body}; }'`;

netnsTest('chains and routing rules of other programs', PROGRAMS, async (t) => {
  const { at, getsOut, resolves, isPublished } = await sceneFor(t);
  await runDrill(t, {
    check: 'host-link',
    what: /no outbound access: the nftables chain "inet mine forward"/,
    at,
    mishap: () => at.type(chain('forward', 'policy drop')),
    works: getsOut,
  });
  await at.type('nft delete table inet mine');
  await runDrill(t, {
    check: 'published-ports',
    what: /IPv4 clients on eth0 cannot reach the published ports 8080\/tcp, 8081\/tcp/,
    at,
    mishap: () =>
      at.type(chain('forward', 'policy drop; ct state established accept; iifname overlayd0 accept')),
    works: isPublished,
  });
  await runDrill(t, {
    check: 'host-link',
    what: /no outbound access: the FORWARD chain of iptables-legacy/,
    at,
    mishap: () => at.type('iptables-legacy -P FORWARD DROP'),
    works: getsOut,
    follow: (fix) => fix.type(/^iptables-legacy/),
  });
  const isHostClosed = async (): Promise<boolean> => !(await at.connects(GATEWAY, OTHER_PORT, 'web'));
  await runDrill(t, {
    check: 'names',
    what: /IPv4 gateway address: the nftables chain "inet mine input"/,
    at,
    mishap: () => at.type(chain('input', 'iifname overlayd0 meta l4proto { tcp, udp } drop')),
    works: resolves,
    isStillClosed: isHostClosed,
  });
  await at.type('nft delete table inet mine');
  await runDrill(t, {
    check: 'names',
    what: /IPv4 gateway address: the INPUT chain of iptables-legacy/,
    at,
    mishap: () => at.type('iptables-legacy -A INPUT -i overlayd0 -j DROP'),
    works: resolves,
    isStillClosed: isHostClosed,
  });
  await runDrill(t, {
    check: 'host-link',
    what: /routing rule 5270 .* the packets to 10\.88\.0\.0\/16/,
    at,
    mishap: () =>
      at.type(`ip link add vpn0 up type veth peer name vpn1; ip link set vpn1 up
        ip route add 10.80.0.0/12 dev vpn0 table 52; ip rule add lookup 52 priority 5270`),
    works: getsOut,
  });
  await runDrill(t, {
    check: 'host-link',
    what: /routing rule 50 .* rejects the packets from 10\.88\.0\.0\/16/,
    at,
    mishap: () => at.type('ip rule add from 10.88.0.0/16 prohibit priority 50'),
    works: getsOut,
  });
  await runDrill(t, {
    check: 'host-link',
    what: /IP forwarding is off/,
    at,
    mishap: () => at.type('sysctl -qw net.ipv4.ip_forward=0'),
    works: getsOut,
    follow: (fix) => fix.type(/sysctl -p/),
  });
});

netnsTest('old rules in the other variant of iptables keep a port open', PROGRAMS, async (t) => {
  const bed = testbedFor(t);
  const [at, outside] = [await FirewallHost.add(bed), await FirewallHost.add(bed)];
  // With the rights of the shipped unit, the daemon cannot run iptables-legacy.
  await attachBlue(await at.startDaemon({ wrapper: RIGHTS }));
  await at.listen();
  await runDrill(t, {
    check: 'host-link',
    what: /^iptables-legacy contains old rules of overlayd/,
    at,
    mishap: () =>
      at.type(`iptables-legacy -t nat -N OVERLAYD-PORTS; iptables-legacy -t nat -A PREROUTING -j OVERLAYD-PORTS
        iptables-legacy -t nat -A OVERLAYD-PORTS -p tcp --dport 9090 -j REDIRECT --to-ports ${OTHER_PORT}`),
    works: async () => !(await outside.connects(at.host.ipv4, 9090)),
  });
});

netnsTest('firewalld, whose default zone does not contain the uplink', PROGRAMS, async (t) => {
  const { at, getsOut, resolves, isPublished, isHostClosed } = await sceneFor(t, (each) =>
    each.enable('firewalld'),
  );
  const drill = { what: /no outbound access: firewalld drops/, at, works: getsOut };
  await runDrill(t, { check: 'host-link', ...drill, isStillClosed: isHostClosed });
  await at.type('firewall-cmd --reload');
  for (const works of [getsOut, resolves, isPublished]) await until('it survives a reload', 30_000, works);
  await runDrill(t, {
    check: 'host-link',
    ...drill,
    mishap: () => at.type('firewall-cmd --zone=block --change-interface=overlayd0'),
    isStillClosed: isHostClosed,
  });
});

netnsTest('firewalld, whose default zone contains the uplink, needs no command', PROGRAMS, async (t) => {
  const { at, getsOut } = await sceneFor(t, async (each) => {
    await each.enable('firewalld');
    await each.type('firewall-cmd --add-interface=eth0');
  });
  await until('containers have outbound access', 30_000, getsOut);
  await isClean(at);
  t.ok(
    await at.connects(GATEWAY, OTHER_PORT, 'web'),
    'as the manual says, no zone closes the gateway address',
  );
});

const FIREWALLD_2 = fileURLToPath(new URL('.cache/firewalld2', PROGRAM_ROOT));

rootTest(
  'firewalld with StrictForwardPorts',
  existsSync(FIREWALLD_2) ? undefined : 'firewalld 2 is not unpacked',
  async (t) => {
    const { at, outside, getsOut, resolves, isPublished } = await sceneFor(t, (each) =>
      each.enableStrictFirewalld(FIREWALLD_2),
    );
    t.notOk(await at.connects(GATEWAY, OTHER_PORT, 'web'));
    const said = (await at.doctor()).map(({ what }) => what).join('\n');
    t.match(said, /cannot reach this host at their IPv4 gateway address: firewalld with StrictForwardPorts/);
    const others = ['published-ports', 'names'] as const;
    await runDrill(t, {
      check: 'host-link',
      what: /no outbound access/,
      at,
      works: getsOut,
      unrelated: others,
    });
    const port = { at, unrelated: others };
    await runDrill(t, {
      check: 'published-ports',
      what: /^IPv4 .* 8080\/tcp: firewalld with StrictForwardPorts=yes/,
      ...port,
      works: isPublished,
      isStillClosed: async () => !(await isPublished(8081)),
    });
    await at.type('firewall-cmd --reload');
    await until('the port is open after a reload', 30_000, isPublished);
    await runDrill(t, {
      check: 'published-ports',
      what: /^IPv6 .* 8081\/tcp: firewalld with StrictForwardPorts=yes/,
      ...port,
      works: () => outside.connects(at.host.ipv6, 8081),
    });
    await runDrill(t, {
      check: 'names',
      what: /StrictForwardPorts=yes drops their queries/,
      at,
      works: resolves,
      async follow(fix) {
        await fix.do(/Set (\w+)=(\w+) in (\S+),/, ([, key, value, file]) =>
          at.type(`sed -i 's/^${key}=.*/${key}=${value}/' ${file}`),
        );
        await fix.typeAll();
      },
    });
  },
);

netnsTest('two hosts', PROGRAMS, async (t) => {
  const bed = testbedFor(t);
  const [a, b] = [await FirewallHost.add(bed), await FirewallHost.add(bed)];
  await Promise.all([a.startDaemon(), b.startDaemon()]);
  await b.type(`overlayd join ${tokenIn(await a.type('overlayd init'))}`);
  await a.type('overlayd networks create public --subnet 11.22.0.0/16');
  await until('h2 has the network', 30_000, () => b.succeeds('overlayd networks inspect public'));
  await b.attach('web', 'public');
  await a.listen();
  const attachAgain = (fix: Fix): Promise<string> =>
    fix.do(/Then restart its containers/, () =>
      b.type('overlayd detach public --netns /run/netns/web; overlayd attach public --netns /run/netns/web'),
    );
  await runDrill(t, {
    check: 'host-link',
    what: /it is public, and was defined on another host/,
    at: b,
    others: [a],
    works: () => b.connects(a.host.ipv4, OTHER_PORT, 'web'),
    async follow(fix) {
      await fix.type(/--subnet 11\.22\.0\.0\/16/);
      await attachAgain(fix);
    },
  });

  const own = 'add table inet overlayd; delete table inet overlayd; add table inet overlayd { flags owner; }';
  let owner: ReturnType<typeof b.host.spawn> | undefined;
  await runDrill(t, {
    check: 'isolation',
    what: /containers on this host may reach the data and gossip ports/,
    at: b,
    mishap: async () => {
      owner = b.host.spawn(['bash', '-c', `exec nft -i < <(echo '${own}'; exec sleep 600)`]);
    },
    works: async () => !(await b.connects(a.host.ipv4, 7946, 'web')),
    follow: (fix) => fix.do(/let no other program own the nftables table/, () => owner?.stop()),
  });
});
