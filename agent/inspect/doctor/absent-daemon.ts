/**
 * Advice for a daemon that cannot be reached, for the doctor and for all other commands.
 *
 * A daemon that starts without `init` or `join` runs alone. So a host without a cluster is sent to those
 * commands, which also start the daemon.
 */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { serviceState } from '../../cluster/enrolment/cli/service.ts';
import { isDaemonSilent, silentDaemonFix } from '../../platform/api/client.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { DEFAULT_CONFIG, DEFAULT_SOCKET, DEFAULT_STATE_DIR } from '../../platform/config/defaults.ts';
import type { Environment } from '../../platform/config/environment.ts';
import { readConfigFile } from '../../platform/config/files/file.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { readFormat } from '../../platform/store/format-file.ts';
import { membersBefore } from '../../platform/store/known-peers.ts';
import { readStartFailure } from '../../platform/store/pod-files.ts';

export interface Absence {
  /**
   * `hung`: a daemon has the socket, but does not respond. `elsewhere`: the socket is not the configured one.
   */
  readonly kind: 'hung' | 'elsewhere' | 'new-host' | 'stopped';
  readonly hint: string;
  /** On a Kubernetes Node, the pod's own report. */
  readonly report?: Finding;
}

export interface AbsenceOptions {
  readonly environment: Environment;
  readonly configFile: string | undefined;
  /** For tests: the configuration file of the service, and whether the service is installed. */
  readonly unitConfig?: string | undefined;
  readonly hasService?: () => Promise<boolean>;
}

const ENTER =
  'Run "overlayd init" on the first host. On every other host, run the "overlayd join" command that "overlayd invite" prints on a member.';
/** With any of these options, the daemon finds its cluster by itself, or is meant to run without one. */
const CLUSTER_KEYS = ['join', 'init', 'keyring', 'open', 'static-peers'] as const;

/** `error` has the code OVL_DAEMON_UNREACHABLE. Never rejects. */
export async function explainAbsence(error: OverlaydError, options: AbsenceOptions): Promise<Absence> {
  const { environment, configFile, unitConfig = DEFAULT_CONFIG } = options;
  const { hasService = async () => (await serviceState()) !== undefined } = options;
  const values = valuesOf(configFile);
  const [socket, configured] = [error.details['socket'], values?.socket ?? DEFAULT_SOCKET];
  const isUnitConfig = configFile === undefined || configFile === unitConfig;
  const isService = socket === configured && isUnitConfig && (await hasService());
  if (isDaemonSilent(error)) return { kind: 'hung', hint: silentDaemonFix(isService) };
  const report = readStartFailure(String(socket));
  if (report !== undefined) return { kind: 'stopped', hint: `${report.what}. ${report.cure}`, report };
  if (socket !== configured) {
    const hint = `${configFile} sets the socket ${configured}. Pass it with --socket or OVERLAYD_SOCKET.`;
    return { kind: 'elsewhere', hint: socket === DEFAULT_SOCKET ? hint : (error.hint ?? '') };
  }
  const run = isUnitConfig ? 'overlayd run' : `overlayd run --config ${configFile}`;
  const start = isService ? 'systemctl start overlayd' : run;
  const stateDir = environment['OVERLAYD_STATE_DIR'] || (values?.['state-dir'] ?? DEFAULT_STATE_DIR);
  const isConfigured =
    values === undefined ||
    CLUSTER_KEYS.some((key) => values[key] || environment[`OVERLAYD_${key.toUpperCase()}`]);
  const past = isConfigured ? 'member' : pastOf(stateDir);
  if (past === 'member') {
    const log = isService ? ' If it does not stay up, read its log with "journalctl -u overlayd".' : '';
    return { kind: 'stopped', hint: `Start it with "${start}".${log}` };
  }
  const alone = past === 'alone' ? ` To run this host on its own as before, use "${start}".` : '';
  return {
    kind: past === 'alone' ? 'stopped' : 'new-host',
    hint: `This host is in no cluster yet. ${ENTER}${alone}`,
  };
}

export function withHint({ code, message, cause, exitCode }: OverlaydError, hint: string): OverlaydError {
  return new OverlaydError(code, message, { hint, cause, exitCode });
}

/** Undefined if the file is invalid or unreadable. */
function valuesOf(configFile: string | undefined): ReturnType<typeof readConfigFile>['values'] | undefined {
  try {
    return configFile === undefined ? {} : readConfigFile(configFile).values;
  } catch {
    return undefined;
  }
}

/**
 * `alone`: a daemon has run here, but has met no other host. State that this user or this version cannot
 * read counts as a member's.
 */
function pastOf(stateDir: string): 'none' | 'alone' | 'member' {
  try {
    readFormat(stateDir);
    const hasRun = statSync(join(stateDir, 'epoch'), { throwIfNoEntry: false }) !== undefined;
    const cluster = new ClusterFile(stateDir).read();
    // "leave --forget" leaves a file with neither.
    if (cluster !== undefined)
      return (cluster.membership ?? cluster.request) === undefined ? 'none' : 'member';
    if (membersBefore(stateDir).length > 0) return 'member';
    return hasRun ? 'alone' : 'none';
  } catch {
    return 'member';
  }
}
