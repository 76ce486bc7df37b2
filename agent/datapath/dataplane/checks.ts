/**
 * Doctor checks for the data path: capabilities, the TUN device, the open file limit, kernel features and the
 * packet thread.
 */
import { accessSync, constants, readFileSync } from 'node:fs';
import { holdsCapability } from '../../platform/io/system-error.ts';
import type { Capability } from '../../platform/io/system-error.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { aged } from '../../platform/base/findings/notices.ts';
import { setting } from '../../platform/base/setting.ts';
import type { Dataplane } from './dataplane.ts';
import { IDLE_WAKE_MS } from './shared/control-block.ts';
import { uringFix } from './supervisor/uring-choice.ts';

const TUN_DEVICE = '/dev/net/tun';
const PRIVILEGED_PORTS = 1024;
/**
 * Enough descriptors for two sockets to each of 1,000 hosts during a gossip sync, and a TAP for each of 2,000
 * endpoints.
 */
const DESCRIPTORS_MIN = 4_096;

export function checkRights(
  ports: readonly number[],
  holds: (capability: Capability) => boolean = holdsCapability,
): Finding[] {
  const findings: Finding[] = [];
  const lacks = (capability: Capability, forWhat: string): void => {
    if (holds(capability)) return;
    findings.push({
      check: 'rights',
      severity: 'error',
      what: `this process lacks ${capability}, which is needed ${forWhat}`,
      cure: `Run as root, or grant the capability with AmbientCapabilities=${capability} (systemd) or --cap-add ${capability.slice(4)} (Docker).`,
    });
  };
  lacks('CAP_NET_ADMIN', 'to create TAP devices');
  const low = ports.filter((port) => port < PRIVILEGED_PORTS);
  if (low.length > 0) lacks('CAP_NET_BIND_SERVICE', `to listen on port ${low.join(' and ')}`);
  return findings;
}

export function checkTun(path: string = TUN_DEVICE): Finding[] {
  try {
    accessSync(path, constants.R_OK | constants.W_OK);
    return [];
  } catch (error) {
    const missing = (error as NodeJS.ErrnoException).code === 'ENOENT';
    const fix = missing
      ? 'Load the driver with "modprobe tun"; for a Docker container, add "--device /dev/net/tun".'
      : 'Run as root; for a Docker container, add "--device /dev/net/tun".';
    const what = missing
      ? `${path} is missing, so overlayd cannot create TAP devices`
      : `this process has no permission to open ${path}`;
    return [{ check: 'tun', severity: 'error', what, cure: fix }];
  }
}

/** Checks the open file limit. `limits` is the content of /proc/self/limits. */
export function checkLimits(limits: string = textOf('/proc/self/limits')): Finding[] {
  const soft = /^Max open files\s+(\d+)/m.exec(limits)?.[1];
  if (soft === undefined || Number(soft) >= DESCRIPTORS_MIN) return [];
  return [
    {
      check: 'limits',
      severity: 'warn',
      what: `only ${soft} files can be open at once, and each TAP and each connection needs one`,
      cure: `Raise the limit to at least ${DESCRIPTORS_MIN}: set LimitNOFILE=65536 in the systemd unit, or run "ulimit -n 65536" before starting overlayd.`,
    },
  ];
}

/**
 * Checks which offloads are in use. `io` is the I/O description, such as "batch (FFI, io_uring, TSO, USO,
 * GRO)".
 */
export function checkOffloads(io: string, release: string): Finding[] {
  if (io.startsWith('dgram')) {
    return [
      {
        check: 'kernel',
        severity: 'warn',
        what: 'the slow I/O path is in use, with one system call per packet and no offloads',
        cure: `Remove ${setting('io')}, and restart overlayd.`,
      },
    ];
  }
  return [...checkSegmentation(io, release), ...checkKernelOffloads(io, release)];
}

function checkSegmentation(io: string, release: string): Finding[] {
  if (!io.includes('no UDP_SEGMENT')) return [];
  return [
    {
      check: 'kernel',
      severity: 'warn',
      what: `kernel ${release} cannot use UDP segmentation offload (UDP_SEGMENT) for a peer, so datagrams are sent one by one, which is slower`,
      cure: 'This is expected with IPsec on the underlay. Otherwise run "ethtool -K DEVICE tx on", or upgrade to Linux 6.10 or newer.',
    },
  ];
}

function checkKernelOffloads(io: string, release: string): Finding[] {
  const wanted = { TSO: '3.0', USO: '6.2', GRO: '5.0' };
  const missing = Object.entries(wanted).filter(([name]) => !io.includes(name));
  if (missing.length === 0) return [];
  return [
    {
      check: 'kernel',
      severity: 'info',
      what: `kernel ${release} lacks ${missing.map(([name]) => name).join(' and ')}, which only reduces performance`,
      cure: `Upgrade to Linux ${missing.map(([, version]) => version).sort()[missing.length - 1]} or newer.`,
    },
  ];
}

/** Reports if the kernel refused io_uring, but not if --io turned it off. `io` is the I/O description. */
export function checkUring(io: string): Finding[] {
  const problem = /no io_uring: (\w+)/.exec(io)?.[1];
  if (problem === undefined) return [];
  return [
    {
      check: 'kernel',
      severity: 'info',
      what: `the kernel refuses io_uring (${problem}), so small packets take more CPU`,
      cure: uringFix(problem),
    },
  ];
}

function textOf(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}

/** Only a heartbeat that is older than the sleep of an idle packet thread shows a stall. */
export const STALL_MS = 2 * IDLE_WAKE_MS;

export function checkLoop(
  dataplane: Pick<Dataplane, 'heartbeatAgeMs' | 'restartAgeMs' | 'counters'>,
): Finding[] {
  const ageMs = dataplane.heartbeatAgeMs();
  const restarts = dataplane.counters().counters['worker-restarts'] ?? 0;
  const findings: Finding[] = [];
  if (ageMs > STALL_MS) {
    findings.push({
      check: 'workers',
      severity: 'error',
      what: `the packet loop has not run for ${Math.round(ageMs / 1_000)} s`,
      cure: 'overlayd restarts the loop automatically. If this happens again, the machine is short of CPU.',
    });
  }
  const restarted: Finding = {
    check: 'workers',
    severity: 'warn',
    what: `a packet thread died and was restarted (restarts since the daemon started: ${restarts})`,
    cure: 'The log has the reason; please report it.',
  };
  return [...findings, ...aged(restarted, dataplane.restartAgeMs())];
}
