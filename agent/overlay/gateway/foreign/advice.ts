/**
 * Names the firewall that drops a packet, and writes the commands that let only such packets pass. The rules
 * that the packet has met choose the advice, because ufw and firewalld undo changes that other programs make.
 */
import { existsSync } from 'node:fs';
import type { PROTOCOL_NUMBERS } from '../../../platform/base/ip-protocols.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import { iptablesProgram } from '../iptables.ts';
import { MOVE_DEFAULT } from '../overruled.ts';
import type { Blocker } from './chains.ts';

export interface Port {
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
}

export interface ForwardedPort {
  /** Such as `8080/tcp`. */
  readonly name: string;
  readonly protocol: keyof typeof PROTOCOL_NUMBERS;
  readonly hostPort: number;
  /** The destination that the filter chains see. */
  readonly ip: string;
  readonly port: number;
}

export interface Opening {
  /** The incoming interface. */
  readonly from: string;
  /** Undefined for all sources. */
  readonly source: string | undefined;
  readonly ports: readonly Port[];
  /** This host listens on exactly the ports of the package's ufw profile. */
  readonly fitsProfile: boolean;
}

const UFW_PROFILE = '/etc/ufw/applications.d/overlayd';
const FIREWALLD_POLICY = '/etc/firewalld/policies/overlayd-out.xml';
const BUILT_IN_CHAIN = /^(PREROUTING|INPUT|FORWARD|OUTPUT|POSTROUTING)$/;
const ZONE_CHAIN = /^(?:filter_)?IN_(?!policy_)(.+?)(?:_(?:pre|log|deny|allow|post))?$/;

const calls = ({ called }: Blocker, name: RegExp): boolean => called.some((each) => name.test(each));
const isUfw = (blocker: Blocker): boolean => calls(blocker, /^ufw6?-user-input$/);
const isFirewalld = (blocker: Blocker): boolean =>
  (typeof blocker.chain === 'object' && blocker.chain.table === 'firewalld') ||
  calls(blocker, /^(INPUT|FORWARD)_(ZONES|POLICIES|dnat)$/);
/** With StrictForwardPorts, firewalld rejects translated packets before it looks at zones. */
export const isStrict = (blocker: Blocker): boolean =>
  isFirewalld(blocker) && blocker.called.at(-1)?.endsWith('_dnat') === true;

/** The firewall as it appears in a message. */
export function firewallName(blocker: Blocker): string {
  const { family, chain } = blocker;
  if (isFirewalld(blocker)) return isStrict(blocker) ? 'firewalld with StrictForwardPorts=yes' : 'firewalld';
  if (isUfw(blocker)) return 'ufw';
  return typeof chain === 'string'
    ? `the ${chain} chain of ${iptablesProgram(family, 'legacy')}`
    : `the nftables chain "${chain.family} ${chain.table} ${chain.name}"`;
}

/** The command that lists the firewall's rules. */
export function listingCommand(blocker: Blocker): string {
  const { chain } = blocker;
  if (isFirewalld(blocker)) return 'firewall-cmd --list-all-zones';
  if (isUfw(blocker)) return 'ufw status verbose';

  const isIptables =
    typeof chain === 'string' || (chain.family !== 'inet' && BUILT_IN_CHAIN.test(chain.name));
  return isIptables ? `${iptables(blocker)} -S` : `nft list table ${chain.family} ${quoted(chain.table)}`;
}

/** Lets the traffic of containers be forwarded. */
export function forwardingAdvice(blocker: Blocker): string {
  const { family, chain } = blocker;
  if (isFirewalld(blocker)) return ownZoneAdvice();
  if (typeof chain === 'string') {
    const accept = (side: string): string => `${iptables(blocker)} -I FORWARD ${side} ${HOST_LINK} -j ACCEPT`;
    return `Use one variant of iptables for Docker, overlayd and your firewall ("update-alternatives --config ${iptablesProgram(family)}"), or run "${accept('-i')}; ${accept('-o')}".`;
  }
  if (chain.family !== 'inet' && chain.name === 'FORWARD')
    return `Accept the traffic of ${HOST_LINK} before the rule that drops it ("${iptables(blocker)} -S" lists the rules). ${chain.table === 'filter' ? `${MOVE_DEFAULT} ` : ''}Also check that Docker and overlayd use the same variant of iptables.`;
  return ruleAdvice(['iifname', 'oifname'].map((side) => nftAccept(blocker, `${side} ${HOST_LINK}`)));
}

/** The zone `trusted` would forward too, but would open all ports of the host to the containers. */
function ownZoneAdvice(): string {
  const move = `--zone=overlayd --change-interface=${HOST_LINK}`;
  const policy = ['--add-ingress-zone=overlayd', '--add-egress-zone=ANY', '--set-target=ACCEPT'];
  const steps = existsSync(FIREWALLD_POLICY)
    ? []
    : [
        '--new-zone=overlayd',
        '--new-policy=overlayd-out',
        ...policy.map((each) => `--policy=overlayd-out ${each}`),
      ];
  const command = firewallCmd([...[...steps, move].map((step) => `--permanent ${step}`), '--reload', move]);
  return `Give the containers a zone that may forward, and that opens no port of this host: ${command}`;
}

/** Lets the redirected DNS queries of containers reach overlayd. */
export function dnsAdvice(blocker: Blocker): string {
  if (isFirewalld(blocker)) return isStrict(blocker) ? NOT_STRICT : 'Upgrade firewalld to 1.0 or newer.';
  if (typeof blocker.chain === 'string') {
    const match = `-i ${HOST_LINK} -m conntrack --ctstate DNAT --ctorigdstport 53`;
    return ruleAdvice([`${iptables(blocker)} -I INPUT ${match} -j ACCEPT`]);
  }
  const match = `iifname ${HOST_LINK} ct status dnat meta l4proto '{ udp, tcp }' ct original proto-dst 53`;
  return ruleAdvice([nftAccept(blocker, match)]);
}

const NOT_STRICT =
  'firewalld has no exception for this. Set StrictForwardPorts=no in /etc/firewalld/firewalld.conf, which also opens all published ports, and run "firewall-cmd --reload".';

/**
 * Opens a published port under StrictForwardPorts. Without the destination `own`, firewalld would also
 * redirect the connections of containers to that port of other machines.
 */
export function forwardPortAdvice(
  { family }: Blocker,
  own: string,
  { protocol, hostPort, ip, port }: ForwardedPort,
): string {
  const rule = `destination address=${own} forward-port port=${hostPort} protocol=${protocol} to-port=${port} to-addr=${ip}`;
  return `Add a forward port, and remove it when the port is no longer published: ${nowAndPermanently(richRule(family, rule))}`;
}

/** Opens ports of this host. A rule that denies them on purpose is left to the operator. */
export function openingAdvice(blocker: Blocker, opening: Opening): string {
  const { family, chain, called } = blocker;
  const { source, ports } = opening;
  const from = quoted(opening.from);
  const lists = (['tcp', 'udp'] as const).flatMap((protocol) => {
    const numbers = ports.flatMap((each) => (each.protocol === protocol ? each.port : []));
    return numbers.length === 0 ? [] : { protocol, numbers: numbers.join() };
  });
  const denied = (list: string): string =>
    `A rule denies these packets. Remove it, or allow them before it ("${list}" lists the rules).`;
  if (isFirewalld(blocker)) {
    const zone = called.map((name) => ZONE_CHAIN.exec(name)?.[1]).findLast((name) => name !== undefined);
    if (zone === undefined) return denied('firewall-cmd --list-all-policies');
    const inZone = `--zone=${quoted(zone)}`;
    if (!called.some((name) => name.endsWith(`IN_${zone}_allow`)))
      return denied(`firewall-cmd ${inZone} --list-all`);
    const options = ports.map(({ protocol, port }) =>
      source === undefined
        ? `--add-port=${port}/${protocol}`
        : richRule(family, `source address=${source} port port=${port} protocol=${protocol} accept`),
    );
    return `Run "${nowAndPermanently(`${inZone} ${options.join(' ')}`)}".`;
  }
  const only = (words: string): string => (source === undefined ? '' : ` ${words} ${source}`);
  if (isUfw(blocker)) {
    if (!calls(blocker, /^ufw6?-after-input$/)) return denied('ufw status numbered');
    const targets =
      opening.fitsProfile && existsSync(UFW_PROFILE)
        ? ['app overlayd']
        : lists.map(({ protocol, numbers }) => `port ${numbers} proto ${protocol}`);
    return `Run "${targets.map((to) => `ufw allow in on ${from}${only('from')} to any ${to}`).join(' && ')}".`;
  }
  const isIptables = typeof chain === 'string' || (chain.family !== 'inet' && chain.name === 'INPUT');
  const addresses = only(family === 4 ? 'ip saddr' : 'ip6 saddr');
  return ruleAdvice(
    lists.map(({ protocol, numbers }) =>
      isIptables
        ? `${iptables(blocker)} -I INPUT -i ${from}${only('-s')} -p ${protocol} -m multiport --dports ${numbers} -j ACCEPT`
        : nftAccept(blocker, `iifname ${from}${addresses} ${protocol} dport '{ ${numbers} }'`),
    ),
  );
}

function ruleAdvice(commands: readonly string[]): string {
  const rules = commands.length === 1 ? 'the rule' : 'both rules';
  return `Run "${commands.join(' && ')}", and add ${rules} to the configuration of that firewall.`;
}

function iptables({ family, chain }: Blocker): string {
  if (typeof chain === 'string') return iptablesProgram(family, 'legacy');
  return `${iptablesProgram(family, 'nft')}${chain.table === 'filter' ? '' : ` -t ${quoted(chain.table)}`}`;
}

function nftAccept({ chain }: Blocker, match: string): string {
  const place = typeof chain === 'string' ? [] : [chain.family, chain.table, chain.name];
  return `nft insert rule ${place.map(quoted).join(' ')} ${match} accept`;
}

function richRule(family: 4 | 6, rule: string): string {
  return ['--add-rich-rule', quoted(`rule family=ipv${family} ${rule}`)].join('=');
}

/** A reload would discard the rules that other programs have added at run time, such as those of Podman. */
const nowAndPermanently = (options: string): string => firewallCmd([options, `--permanent ${options}`]);

const firewallCmd = (steps: readonly string[]): string =>
  steps.map((options) => `firewall-cmd ${options}`).join(' && ');
