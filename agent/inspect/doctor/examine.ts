/**
 * Collects the findings of `overlayd doctor`. A running daemon examines itself
 * (agent/platform/feature/stack.ts). Without one, the doctor checks what is visible from outside:
 * configuration, permissions, ports, files. It queries Docker in both cases.
 */
import { existsSync } from 'node:fs';
import { basename } from 'node:path';
import { isDaemonSilent } from '../../platform/api/client.ts';
import type { ApiClient } from '../../platform/api/client.ts';
import { chooseConfigFile } from '../../platform/config/files/default-file.ts';
import type { Environment } from '../../platform/config/environment.ts';
import { loadConfig } from '../../platform/config/load.ts';
import {
  DEFAULT_CONFIG,
  DEFAULT_DOCKER_PLUGIN,
  DEFAULT_DOCKER_SOCKET,
} from '../../platform/config/defaults.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import { hasEgress, withoutDefaultGateways } from '../../runtimes/docker/driver/idle-gateway.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { useSettingSources } from '../../platform/base/setting.ts';
import { checkClusterFile } from '../../cluster/enrolment/findings.ts';
import { startsClosed } from '../../cluster/enrolment/start.ts';
import { notReadyFinding } from '../../cluster/gossip/readiness.ts';
import type { Status } from '../status/schemas.ts';
import { explainAbsence } from './absent-daemon.ts';
import type { AbsenceOptions } from './absent-daemon.ts';
import { CAUSE, withCauses } from '../../platform/base/findings/causes.ts';
import { checkAccessSettings, checkConfigFile, checkRefusedConfig, valueIn } from './config-checks.ts';
import { checkDocker } from './docker-checks.ts';
import type { OwnFacts } from './docker-checks.ts';
import { checkIdentitiesFile } from '../../cluster/identity/checks.ts';
import { checkKeyringFile } from '../../cluster/keyring/checks.ts';
import { checkStateDir } from '../../platform/store/checks.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { findingOf, sorted } from '../../platform/base/findings/finding.ts';
import { checkMtu } from '../../overlay/networks/checks/mtu-checks.ts';
import { keptNetworks } from './kept-networks.ts';
import type { OwnNetwork } from './own-networks.ts';
import { ownNetwork, ownSubnets } from './own-networks.ts';
import { checkRoutes } from '../../overlay/networks/checks/checks.ts';
import { doctorApi } from './api.ts';
import { statusApi } from '../status/api.ts';
import { networksApi } from '../../overlay/networks/commands/api.ts';
import { ipamApi } from '../../overlay/ipam/api.ts';
import { checkPortsFree, checkSeeds } from '../../cluster/gossip/port-checks.ts';
import { checkLimits, checkRights, checkTun } from '../../datapath/dataplane/checks.ts';
import { checkSelinux } from './selinux-checks.ts';
import { checkUnits } from './unit-checks.ts';
import { checkUnitFailure } from './unit-failure.ts';

export interface ExamineOptions extends Pick<AbsenceOptions, 'unitConfig' | 'hasService'> {
  readonly client: ApiClient;
  readonly environment: Environment;
  /** Used when no daemon answers. Undefined: that of the systemd unit, if it exists. */
  readonly configFile: string | undefined;
  /** From the command line; undefined: the configured one, or Docker's default. "none" skips Docker. */
  readonly dockerSocket: string | undefined;
  /** Docker's default socket. */
  readonly defaultDockerSocket: string;
}

const NO_FACTS: OwnFacts = { networks: [], known: [], ports: [] };

interface Examined {
  readonly findings: Finding[];
  readonly own: OwnFacts;
  readonly isDaemonUp: boolean;
}

export async function examine(options: ExamineOptions): Promise<Finding[]> {
  const configFile = chooseConfigFile(options.configFile, options.environment, options.unitConfig).path;
  useSettingSources({ flags: [], environment: options.environment, file: configFile });
  const { findings, own, isDaemonUp } = await examineDaemon(options, configFile);
  findings.push(...(await checkSelinux()));
  if (options.dockerSocket === 'none') return withCauses(sorted(findings));
  const configured = options.environment['OVERLAYD_DOCKER_SOCKET'] || valueIn(configFile, 'docker-socket');
  const usesDocker = options.dockerSocket !== undefined || configured !== 'none';
  const named = options.dockerSocket ?? (usesDocker ? configured : undefined);
  const socket = named ?? options.defaultDockerSocket;
  const plugin = options.environment['OVERLAYD_DOCKER_PLUGIN'] || valueIn(configFile, 'docker-plugin');
  // A daemon reports this itself. DOCKER_HOST is no setting of the daemon.
  const isDaemonsSocket = socket === configured || socket === DEFAULT_DOCKER_SOCKET;
  if (usesDocker && isDaemonsSocket && !isDaemonUp) {
    const { checkAvailability } = await import('../../runtimes/docker/availability.ts');
    findings.push(...(await checkAvailability(socket)));
  }
  // Also while dockerd is down, unless the socket is not that of the system's Docker.
  if (usesDocker && (existsSync(socket) || socket === options.defaultDockerSocket)) {
    const hasDriver = plugin === undefined || plugin === DEFAULT_DOCKER_PLUGIN;
    findings.push(...(await checkUnits({ hasDriver, isDaemonUp })));
  }
  const isSilent = options.dockerSocket === undefined && findings.some(({ check }) => check === 'docker');
  if (isSilent) return withCauses(sorted(findings));
  if (usesDocker) findings.push(...(await checkDockerAt(socket, named !== undefined, own, options.client)));
  // Independent of the configuration, even of docker-socket "none", which only applies to the daemon.
  const { checkStarts } = await import('./start-checks.ts');
  const driverName = basename(plugin ?? DEFAULT_DOCKER_PLUGIN, '.sock');
  findings.push(...(await checkStarts(socket, { driverName, isDaemonUp })));
  return withCauses(sorted(findings));
}

/** Each step runs even if an earlier one failed. */
async function examineDaemon(options: ExamineOptions, configFile: string | undefined): Promise<Examined> {
  const { client } = options;
  const findings: Finding[] = [];
  let unreachable: OverlaydError | undefined;
  const report = (error: unknown): undefined => {
    const finding = findingOf('daemon', error);
    if (!findings.some(({ what }) => what === finding.what)) findings.push(finding);
    if (error instanceof OverlaydError && error.code === 'OVL_DAEMON_UNREACHABLE') unreachable = error;
    return undefined;
  };
  const status = await client.ask(statusApi.status).catch(report);
  if (unreachable !== undefined) return examineAbsent(unreachable, { ...options, configFile });
  // A file given with --config is always checked, even if the daemon runs with another one.
  if (options.configFile) findings.push(...(await checkConfigFile(options.configFile)));
  // The daemon refuses this user, or has another version.
  if (status === undefined) return { findings, own: NO_FACTS, isDaemonUp: true };
  const reported = await client.ask(doctorApi.findings).catch(report);
  findings.push(...readiness(status), ...(reported ?? []));
  if (findings.some(({ check }) => check === 'podman')) {
    const { checkPodmanLabels } = await import('./podman-labels.ts');
    findings.push(...(await checkPodmanLabels(client)));
  }
  const own = await factsOf(client, status).catch(report);
  return { findings, own: own ?? NO_FACTS, isDaemonUp: true };
}

async function examineAbsent(error: OverlaydError, options: AbsenceOptions): Promise<Examined> {
  const { kind, hint, report } = await explainAbsence(error, options);
  // The checks for a start would lack the pod's flags, and disturb its next attempt.
  if (report !== undefined) return { findings: [report], own: NO_FACTS, isDaemonUp: false };
  const daemon = { ...findingOf('daemon', error), cure: hint };
  // The checks for a start would only find that the daemon holds its own ports.
  if (kind === 'hung') return { findings: [daemon], own: NO_FACTS, isDaemonUp: true };
  const { findings, own } = await withoutDaemon(options.environment, options.configFile);
  if (kind === 'elsewhere') return { findings: [daemon, ...findings], own, isDaemonUp: false };
  const { configFile, unitConfig = DEFAULT_CONFIG } = options;
  if (configFile === undefined || configFile === unitConfig)
    findings.push(...(await checkUnitFailure(kind === 'new-host' ? 'enrol' : 'restart')));
  if (kind === 'new-host') {
    // There is no cluster yet that could have admitted this host.
    const others = findings.filter(({ check }) => check !== 'membership');
    return { findings: [{ ...daemon, id: CAUSE.newHost }, ...others], own, isDaemonUp: false };
  }
  const marked = findings.map((each) => (preventsStart(each) ? { ...each, id: CAUSE.cannotStart } : each));
  return {
    findings: [{ ...daemon, possibleCauses: [CAUSE.cannotStart] }, ...marked],
    own,
    isDaemonUp: false,
  };
}

/**
 * Rights and the state directory do not count, because the service runs as another user than the doctor may.
 */
const preventsStart = ({ check, severity }: Finding): boolean =>
  severity === 'error' && (check === 'config' || check === 'port');

/** The findings that explain why `init` or `join` could not start the service. */
export async function startProblems(
  environment: Environment,
  configFile: string | undefined,
): Promise<Finding[]> {
  const { findings } = await withoutDaemon(environment, configFile);
  return [...(await checkUnitFailure('enrol')), ...findings.filter(preventsStart)];
}

function readiness({ ready, notReady = 'alone' }: Status): Finding[] {
  return ready ? [] : [notReadyFinding(notReady)];
}

async function factsOf(client: ApiClient, status: Status): Promise<OwnFacts> {
  const networks = await client.ask(networksApi.list);
  const own: OwnNetwork[] = [];
  for (const { name, tap, peers, subnet } of networks) {
    if (tap === undefined) continue;
    const { ranges } =
      subnet === undefined ? { ranges: [] } : await client.ask(ipamApi.ranges, { parameters: { name } });
    const known = ranges.map((range) => ({ ...range, isOurs: range.host === status.node }));
    const network = withoutDefaultGateways(await client.ask(networksApi.show, { parameters: { name } }));
    const subnets = ownSubnets(network, known);
    own.push(await ownNetwork({ name, tap, subnets, hasEgress: hasEgress(network), peers }, thisMachine));
  }
  return {
    networks: own,
    known: networks,
    ports: [status.dataPort, status.gossipPort],
  };
}

/** Checks what the daemon would find at its start. */
async function withoutDaemon(
  environment: Environment,
  configFile: string | undefined,
): Promise<{ findings: Finding[]; own: OwnFacts }> {
  const what = `no daemon is running; checked whether one could start with ${configFile ?? 'the defaults'}`;
  const fix =
    'Use "overlayd doctor --config FILE" to check another configuration. Flags of the daemon are not taken into account.';
  const findings: Finding[] = [
    { check: 'examined', severity: 'info', what, cure: fix },
    ...checkTun(),
    ...checkLimits(),
  ];
  let config: RunConfig;
  try {
    const loaded = await loadConfig({ flags: {}, environment, configFile }, thisMachine);
    ({ config } = loaded);
    for (const warning of loaded.warnings)
      findings.push({ check: 'config', severity: 'warn', what: warning });
  } catch (error) {
    // Docker can still be examined.
    return {
      findings: [...findings, ...checkRights([]), ...checkRefusedConfig(configFile, error)],
      own: NO_FACTS,
    };
  }
  findings.push(
    ...checkRights([config.dataPort, config.gossipPort]),
    ...checkStateDir(config.stateDir),
    ...(startsClosed(config)
      ? checkClusterFile(config.stateDir, config.isInit || config.isKubernetes || config.token !== undefined)
      : checkKeyringFile(config.keyringFile)),
    ...(await checkAccessSettings(config, configFile)),
    ...checkIdentitiesFile(config.identitiesFile),
    ...(await checkPortsFree(config)),
    ...(await checkSeeds(config.join)),
    ...checkRoutes(
      config.networks.map((network) => ({ ...network, macs: 0 })),
      config.isKubernetes,
    ),
  );
  const networks = await Promise.all(keptNetworks(config).map((network) => ownNetwork(network, thisMachine)));
  const taps = networks.flatMap(({ name: network, tap, mtu }, i) => {
    // Before the first start there is no TAP yet, which is fine.
    return mtu === undefined
      ? []
      : [{ network, tap, mtu, encrypted: config.networks[i]?.encrypted === true }];
  });
  findings.push(...checkMtu({ dataPathAddr: config.dataPathAddr, underlayMtu: config.underlayMtu, taps }));
  return { findings, own: { networks, known: [], ports: [config.dataPort, config.gossipPort] } };
}

/** `isNamed`: the user or the configuration has named the socket, so Docker is expected there. */
async function checkDockerAt(
  socket: string,
  isNamed: boolean,
  own: OwnFacts,
  client: ApiClient,
): Promise<Finding[]> {
  // Loaded on demand: the Docker client takes longer to load than the rest of the doctor.
  const { readDocker } = await import('./docker-facts.ts');
  try {
    const docker = await readDocker(socket);
    const known = [];
    for (const { name } of own.known)
      if (docker.networks.some(({ overlay }) => overlay === name))
        known.push(withoutDefaultGateways(await client.ask(networksApi.show, { parameters: { name } })));
    return checkDocker(docker, { ...own, known });
  } catch (error) {
    if (error instanceof OverlaydError && isDaemonSilent(error)) return [findingOf('daemon', error)];
    const { message, cause } = error as Error;
    const { code } = (cause ?? error) as NodeJS.ErrnoException;
    if (!isNamed && (code === 'ENOENT' || code === 'ECONNREFUSED')) return [];
    const denied = code === 'EACCES' || code === 'EPERM';
    return [
      {
        check: 'docker',
        severity: 'info',
        what: `Docker was not examined: ${denied ? `no permission to open ${socket}` : message}`,
        cure: denied
          ? 'Run the doctor as root, or as a member of the group docker.'
          : 'Try again when Docker responds. For another socket, run "overlayd doctor --docker-socket PATH".',
      },
    ];
  }
}
