/**
 * Judges the options of Docker's own drivers and of Podman's bridge on an overlayd network.
 *
 * Such an option is accepted only if the network has the effect that it asks for. Any other one is refused,
 * because it may be a protection or a misspelling of one. Networks from before 0.9.0 can still have any of
 * Docker's options, so only the creation of a network is refused, and the doctor reports the others.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { quoted } from '../../platform/base/shell.ts';
import { didYouMean } from '../../platform/config/nearest.ts';
import { DOCKER_MTU, DOCKER_PREFIX, OPTION_NAMES, readOptions } from './given-options.ts';
import { optionsOf } from './options.ts';
import type { GivenOptions, Labels } from './options.ts';

export type Engine = 'Docker' | 'Podman';

interface Row {
  /** Whether a network with these options of overlayd does what the value asks for. Default: never. */
  readonly isMet?: (value: string, own: GivenOptions, engine: Engine | undefined) => boolean;
  /** What would happen, contrary to the option. */
  readonly cause: string;
  /** The way to get the effect. */
  readonly instead: string;
}

interface UnmetOption extends Row {
  readonly key: string;
  /** KEY=VALUE */
  readonly text: string;
}

/** The values of Go's strconv.ParseBool. */
const isTrue = (value: string): boolean => /^(1|t|true)$/i.test(value);
const isFalse = (value: string): boolean => /^(0|f|false)$/i.test(value);

const ICC = 'com.docker.network.bridge.enable_icc';
const NO_HOST_GATEWAY = '--opt host-gateway=false';

const GATEWAY_MODE: Row = {
  isMet: (value) => value === 'nat',
  cause: 'overlayd has no gateway modes',
  instead: `For "isolated", use --internal ${NO_HOST_GATEWAY}. For "routed", use --opt masquerade=false, and publish no ports.`,
};
const SOURCE_ADDRESS: Row = {
  cause: "the host's routes choose the source address of outbound traffic",
  instead: 'To send that traffic from one address, use --opt egress-via=internet@HOST.',
};
const NO_BRIDGE: Row = {
  cause: 'overlayd creates no Linux bridge',
  instead: "Let your firewall rules match the network's subnet.",
};
/** Docker applies these itself, for every driver. */
const ofDockerItself = (instead: string): Row => ({
  isMet: (_value, _own, engine) => engine === 'Docker',
  cause: 'only Docker knows it',
  instead,
});
const FAMILIES = ofDockerItself('Choose the address families with --subnet and --ipv6.');
const ANNOUNCEMENTS = ofDockerItself('overlayd announces addresses itself.');

const ROWS: ReadonlyMap<string, Row> = new Map(
  Object.entries({
    [ICC]: {
      isMet: (value, { policy }) => isTrue(value) || policy === 'deny',
      cause: "the network's containers can reach each other",
      instead:
        'Use --opt policy=deny. Each container then accepts only what its rules allow, also at published ports.',
    },
    'com.docker.network.bridge.enable_ip_masquerade': {
      isMet: (value, { masquerade }) => isTrue(value) || masquerade === false,
      cause: 'outbound traffic leaves with NAT',
      instead: 'Use --opt masquerade=false.',
    },
    'com.docker.network.bridge.host_binding_ipv4': {
      // "::" would limit the ports to IPv6.
      isMet: (value) => value === '0.0.0.0',
      cause: 'a port that is published without an address is open on all addresses of the host',
      instead: 'Give each port its address, as in -p 127.0.0.1:8080:80.',
    },
    'com.docker.network.bridge.inhibit_ipv4': {
      isMet: (value, { hostGateway }) => isFalse(value) || hostGateway === false,
      cause: "the hosts are the network's gateway",
      instead: `Use ${NO_HOST_GATEWAY}.`,
    },
    'com.docker.network.bridge.gateway_mode_ipv4': GATEWAY_MODE,
    'com.docker.network.bridge.gateway_mode_ipv6': GATEWAY_MODE,
    'com.docker.network.bridge.name': NO_BRIDGE,
    'com.docker.network.bridge.default_bridge': { ...NO_BRIDGE, isMet: isFalse },
    'com.docker.network.bridge.trusted_host_interfaces': {
      cause: 'overlayd does not admit traffic by the interface of the host',
      instead: 'Publish each port on the address of that interface, as in -p 192.0.2.1:8080:80.',
    },
    'com.docker.network.host_ipv4': SOURCE_ADDRESS,
    'com.docker.network.host_ipv6': SOURCE_ADDRESS,
    'com.docker.network.container_iface_prefix': {
      isMet: (value) => value === 'eth',
      cause: 'the names of interfaces begin with "eth"',
      instead: "Name a container's interface with its option com.docker.network.endpoint.ifname.",
    },
    'com.docker.network.internal': {
      isMet: isFalse,
      cause: 'only the flag makes a network internal',
      instead: 'Use --internal.',
    },
    'com.docker.network.driver.overlay.vxlanid_list': {
      cause: 'a network has one VNI',
      instead: 'Use --opt vni=N.',
    },
    'com.docker.network.enable_ipv4': FAMILIES,
    'com.docker.network.enable_ipv6': FAMILIES,
    'com.docker.network.advertise_addr_nmsgs': ANNOUNCEMENTS,
    'com.docker.network.advertise_addr_ms': ANNOUNCEMENTS,
    isolate: {
      cause: "overlayd does not use the firewall rules of Podman's bridges",
      instead:
        "Networks of overlayd are isolated from each other unless both are routed. To close one to Podman's bridges too, use --opt policy=deny.",
    },
    no_default_route: {
      cause: 'containers get a default route via their host',
      instead: `Use --internal, or ${NO_HOST_GATEWAY}.`,
    },
    outbound_addr4: SOURCE_ADDRESS,
    outbound_addr6: SOURCE_ADDRESS,
  } satisfies Record<string, Row>),
);

/** `own` has the network's options of overlayd. `engine` is undefined if no engine gets the options. */
export function unmetOptions(
  given: Readonly<Record<string, unknown>>,
  own: GivenOptions,
  engine: Engine | undefined,
): UnmetOption[] {
  return Object.entries(given).flatMap(([key, raw]) => {
    const value = String(raw);
    const isUnknown = key.startsWith(DOCKER_PREFIX) && key !== DOCKER_MTU;
    const row = ROWS.get(key) ?? (isUnknown ? unknownRow(key) : undefined);
    if (row === undefined || row.isMet?.(value, own, engine) === true) return [];
    return { ...row, key, text: `${key}=${value}` };
  });
}

function unknownRow(key: string): Row {
  return {
    cause: `overlayd does not know it${didYouMean(key, [DOCKER_MTU, ...ROWS.keys()])}`,
    instead: `Valid options: ${OPTION_NAMES.join(', ')}.`,
  };
}

/** Call it for a new network. Throws OverlaydError. */
export function refuseUnmetOptions(given: Readonly<Record<string, unknown>>, engine: Engine): void {
  const own = readOptions(Object.fromEntries(Object.entries(given).filter(([key]) => !ROWS.has(key))));
  const unmet = unmetOptions(given, own, engine);
  if (unmet.length === 0) return;

  const causes = unmet.map(({ text, cause }) => `--opt ${text} would have no effect, because ${cause}`);
  const ways = new Set(unmet.map(({ instead }) => instead));
  throw new OverlaydError('OVL_DOCKER_OPTION', causes.join('; '), {
    hint: `Omit ${unmet.length === 1 ? 'the option' : 'these options'}. ${[...ways].join(' ')}`,
    exitCode: 2,
  });
}

/** `network` is the engine's, and `overlay` is the cluster's network behind it. */
export function unmetOptionFindings(
  network: { readonly name: string; readonly options: Readonly<Record<string, string>> },
  overlay: { readonly name: string; readonly labels?: Labels | undefined },
  engine: Engine,
): Finding[] {
  const { name, options } = network;
  return unmetOptions(options, optionsOf(overlay), engine).map(({ key, text, cause, instead }) => ({
    check: 'docker-option',
    severity: 'error',
    what: `the option ${text} of ${engine}'s network "${name}" has no effect, because ${cause}`,
    cure:
      key === ICC
        ? `To let the containers accept only what their rules allow, on all hosts and at published ports too, run "overlayd networks update ${quoted(overlay.name)} --policy deny". Add the option policy=deny where the network is created.`
        : `Recreate the network in ${engine} without the option. ${instead}`,
  }));
}
