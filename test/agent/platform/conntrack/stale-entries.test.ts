/**
 * Which conntrack entries a change makes stale, with the rules that the gateway and the published ports
 * really write.
 */
import t from 'tap';
import { parseNatRule } from '../../../../agent/platform/conntrack/nat-rule.ts';
import type { NatRule } from '../../../../agent/platform/conntrack/nat-rule.ts';
import { staleAfterContainers, staleAfterRules } from '../../../../agent/platform/conntrack/stale-entries.ts';
import type { IsStale } from '../../../../agent/platform/conntrack/stale-entries.ts';
import type { Chain } from '../../../../agent/overlay/gateway/chains.ts';
import { natRulesOf } from '../../../../agent/overlay/gateway/nat-changes.ts';
import { chainsFor } from '../../../../agent/overlay/gateway/rules.ts';
import type { ConntrackEntry, Tuple } from '../../../../agent/platform/io/netfilter/conntrack.ts';
import { portChains } from '../../../../agent/overlay/ports/rules.ts';

const SUBNET = '10.55.0.0/16';
const HOST = {
  addresses: new Set(['127.0.0.1', '192.0.2.1', '192.0.2.2']),
  linked: [SUBNET, '240.0.0.1/32'],
};

/** From "SOURCE:PORT DESTINATION:PORT" before and after NAT. */
function connection(before: string, after = before, protocol = 17, isReplied = true): ConntrackEntry {
  const tuple = (ends: readonly string[]): Tuple => {
    const [source = '', sourcePort, destination = '', destinationPort] = ends.flatMap((end) =>
      end.split(':'),
    );
    return { source, sourcePort: Number(sourcePort), destination, destinationPort: Number(destinationPort) };
  };
  return {
    protocol,
    isReplied,
    original: tuple(before.split(' ')),
    reply: tuple(after.split(' ').toReversed()),
  };
}

const parse = (chains: readonly Chain[]): NatRule[] =>
  natRulesOf(chains).flatMap(({ rule }) => parseNatRule(rule) ?? []);

function ports(ip: string, port: number, source = '192.0.2.1'): NatRule[] {
  const published = (['udp', 'tcp'] as const).map((protocol) => ({ protocol, hostPort: 53, port }));
  return parse(portChains(4, [{ ips: [ip], published }], [SUBNET], source));
}

function check(
  name: string,
  isStale: IsStale,
  stale: Record<string, ConntrackEntry>,
  right: Record<string, ConntrackEntry>,
): void {
  void t.test(name, (test) => {
    for (const [what, entry] of Object.entries(stale)) test.ok(isStale(entry), `deleted: ${what}`);
    for (const [what, entry] of Object.entries(right)) test.notOk(isStale(entry), `kept: ${what}`);
    test.end();
  });
}

const QUERY = '198.51.100.1:999 192.0.2.1:53';
const FORWARDED = '198.51.100.1:999 10.55.0.2:5353';
const OUTBOUND = '10.55.0.2:999 198.51.100.1:123';
const MASQUERADED = '192.0.2.1:999 198.51.100.1:123';
const HAIRPIN = '10.55.0.3:999 192.0.2.1:53';

check(
  'a port is published',
  staleAfterRules(ports('10.55.0.2', 5353), [], HOST),
  {
    'a connection to the closed port': connection(QUERY),
    'a connection to another container': connection(QUERY, '198.51.100.1:999 10.55.0.9:5353'),
    'a connection that the proxy began': connection('192.0.2.1:53 198.51.100.1:999'),
    'an unanswered SYN': connection(QUERY, QUERY, 6, false),
    'a local container without masquerading': connection(HAIRPIN, '10.55.0.3:999 10.55.0.2:5353'),
  },
  {
    'a connection that follows the rule': connection(QUERY, FORWARDED),
    'a masqueraded local container': connection(HAIRPIN, '192.0.2.1:999 10.55.0.2:5353'),
    'a proxied TCP connection': connection(QUERY, QUERY, 6),
    'a client on the loopback address': connection('127.0.0.1:999 127.0.0.1:53'),
    'the same port of another machine': connection('192.0.2.1:999 198.51.100.1:53'),
    'another protocol': connection(QUERY, QUERY, 132, false),
    'a masqueraded connection that has the port by chance': connection(
      OUTBOUND,
      '192.0.2.1:53 198.51.100.1:123',
    ),
  },
);

check(
  'a port is closed',
  staleAfterRules([], ports('10.55.0.2', 5353), HOST),
  { 'a connection that followed the rule': connection(QUERY, FORWARDED) },
  {
    'an established TCP connection': connection(QUERY, FORWARDED, 6),
    "a connection of Docker's own rule": connection(QUERY, '198.51.100.1:999 172.17.0.2:53'),
    'an outbound connection': connection(OUTBOUND, MASQUERADED),
  },
);

check(
  'the source address for a mesh port changes',
  staleAfterRules(ports('240.0.0.1', 0, '192.0.2.2'), ports('240.0.0.1', 0), HOST),
  {
    'the old address': connection(HAIRPIN, '192.0.2.1:999 240.0.0.1:53'),
    'a connection to the closed port': connection(QUERY),
  },
  {
    'the new address': connection(HAIRPIN, '192.0.2.2:999 240.0.0.1:53'),
    'an outside client': connection(QUERY, '198.51.100.1:999 240.0.0.1:53'),
    'a held TCP connection': connection(HAIRPIN, '192.0.2.1:999 240.0.0.1:53', 6),
  },
);

const MASQUERADE = parse(chainsFor([{ subnet: SUBNET, masquerade: true }]));

check(
  'a network comes',
  staleAfterRules(MASQUERADE, [], HOST),
  { 'a connection without masquerading': connection(OUTBOUND), 'a ping': connection(OUTBOUND, OUTBOUND, 1) },
  {
    'a masqueraded connection': connection(OUTBOUND, MASQUERADED),
    'a connection to the host': connection('10.55.0.2:999 192.0.2.1:123'),
    'a connection from the host': connection('192.0.2.1:999 10.55.0.2:123'),
    'another subnet': connection('10.56.0.2:999 198.51.100.1:123'),
  },
);

check(
  'a network goes',
  staleAfterRules([], MASQUERADE, { ...HOST, linked: [] }),
  { 'a masqueraded connection': connection(OUTBOUND, MASQUERADED) },
  { "a connection from Docker's bridge": connection('172.17.0.2:999 198.51.100.1:123', MASQUERADED) },
);

check(
  'a container leaves',
  staleAfterContainers(new Set(['10.55.0.2'])),
  {
    'an outbound connection': connection(OUTBOUND, MASQUERADED, 6),
    'an inbound one': connection(QUERY, FORWARDED, 6),
  },
  { 'another container': connection('10.55.0.3:999 198.51.100.1:123', MASQUERADED, 6) },
);

void t.test('a rule for one IPv6 address', (test) => {
  const published = [{ protocol: 'udp', hostIp: '2001:db8::1', hostPort: 53, port: 5353 }] as const;
  test.same(parse(portChains(6, [{ ips: ['fd55::2'], published }], [], '192.0.2.1'))[0], {
    kind: 'dnat',
    protocol: 17,
    hostIp: '2001:db8::1',
    hostPort: 53,
    toIp: 'fd55::2',
    toPort: 5353,
  });
  test.end();
});

function dns(ip: string, port: number): NatRule[] {
  const rule = { protocol: 17, hostIp: '10.55.0.1', hostPort: 53, toIp: '169.254.77.2', toPort: port };
  return [{ kind: 'redirect', source: ip, ...rule }];
}

check(
  'the resolver at the gateway address gets another port, and loses a client',
  staleAfterRules(dns('10.55.0.2', 40_001), [...dns('10.55.0.2', 40_000), ...dns('10.55.0.3', 40_000)], HOST),
  {
    'a connection to the old port': connection(
      '10.55.0.2:999 10.55.0.1:53',
      '10.55.0.2:999 169.254.77.2:40000',
    ),
    "a connection to the host's port 53": connection(
      '10.55.0.2:999 10.55.0.1:53',
      '10.55.0.2:999 192.0.2.1:53',
    ),
    'a connection of the former client': connection(
      '10.55.0.3:999 10.55.0.1:53',
      '10.55.0.3:999 169.254.77.2:40000',
    ),
  },
  {
    'a connection to the new port': connection(
      '10.55.0.2:999 10.55.0.1:53',
      '10.55.0.2:999 169.254.77.2:40001',
    ),
    'a connection of another container': connection(
      '10.55.0.4:999 10.55.0.1:53',
      '10.55.0.4:999 192.0.2.1:53',
    ),
  },
);
