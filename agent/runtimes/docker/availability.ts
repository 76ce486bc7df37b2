/**
 * Reports a Docker that is installed but does not answer. The daemon runs this check, so that other hosts and
 * the status page show it. The doctor runs it while there is no daemon.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { setting } from '../../platform/base/setting.ts';
import { DEFAULT_DOCKER_SOCKET } from '../../platform/config/defaults.ts';
import { silenceOf } from '../engine-api/api.ts';

const DATA_ROOT = '/var/lib/docker';

/** `hasNetworks`: Docker has networks of overlayd's driver. */
export async function checkAvailability(socket: string, hasNetworks = false): Promise<Finding[]> {
  const error = await silenceOf(socket);
  if (error === undefined) return [];
  const finding = (what: string, cure: string, severity: Finding['severity'] = 'warn'): Finding[] => [
    { check: 'docker', severity, what, cure },
  ];
  if (error.code === 'EACCES' || error.code === 'EPERM')
    return finding(
      `overlayd has no permission to open Docker's socket ${socket}`,
      'Run it as root, or as a member of the group docker.',
    );
  // With socket activation, a connection starts dockerd, and gets its response when dockerd is ready.
  if (error.code !== 'ENOENT' && error.code !== 'ECONNREFUSED')
    return finding(
      `Docker does not respond on ${socket}: ${reasonOf(error)}`,
      'Docker may be starting, overloaded or hung. If it stays silent, read its log, and restart it.',
    );
  const none = `If overlayd is not to use Docker, set ${setting('docker-socket', 'none')}.`;
  if (socket !== DEFAULT_DOCKER_SOCKET)
    return finding(
      `nothing responds on ${socket}, which the daemon is configured to use for Docker`,
      `Start Docker, or correct ${setting('docker-socket')}. ${none}`,
    );
  const directories = [...(process.env['PATH']?.split(':') ?? []), '/usr/bin', '/usr/sbin'];
  if (!hasNetworks && !directories.some((each) => existsSync(join(each, 'dockerd')))) return [];
  const start = existsSync('/run/systemd/system') ? 'Run "systemctl start docker".' : 'Start Docker.';
  // A Docker that has never run has no containers that could be missed.
  const severity = hasNetworks || existsSync(DATA_ROOT) ? 'warn' : 'info';
  return finding('Docker is not running on this host', `${start} ${none}`, severity);
}
