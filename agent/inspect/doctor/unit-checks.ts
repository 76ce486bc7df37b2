/**
 * Checks the systemd units: overlayd must start at boot before Docker, the standby socket must answer Docker
 * while overlayd is down, and systemd must hold the daemon's descriptors.
 */
import { existsSync } from 'node:fs';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { output } from './command.ts';
import { LOAD_MODULE } from './selinux-checks.ts';

const SYSTEMD = '/run/systemd/system';
const UNITS = ['docker.service', 'overlayd.service', 'overlayd-standby.socket'];

export interface UnitContext {
  /** The Docker driver has the socket path that the units expect. */
  readonly hasDriver: boolean;
  readonly isDaemonUp: boolean;
}

export async function checkUnits(context: UnitContext): Promise<Finding[]> {
  if (!existsSync(SYSTEMD)) return [];
  const properties = 'Id,LoadState,ActiveState,UnitFileState,After';
  return judgeUnits(await output('systemctl', ['show', `--property=${properties}`, ...UNITS]), context);
}

/** `shown`: output of `systemctl show`, with an empty line between units. */
export function judgeUnits(shown: string, { hasDriver, isDaemonUp }: UnitContext): Finding[] {
  const units = shown.split('\n\n');
  const [docker = '', own = '', standby = ''] = UNITS.map(
    (unit) => units.find((text) => text.includes(`Id=${unit}`)) ?? '',
  );
  if (!isLoaded(docker)) return [];
  const findings = checkStartOrder(docker, own, isDaemonUp);
  if (hasDriver && isLoaded(own) && !isActive(standby)) {
    const install = isLoaded(standby) ? '' : 'npm run install-host; ';
    findings.push({
      check: 'docker-standby',
      severity: 'warn',
      what: 'while overlayd is down, nothing responds on its Docker plugin socket, which delays the start of dockerd by minutes',
      cure: `${install}systemctl enable --now overlayd-standby.socket; systemctl restart overlayd`,
      possibleCauses: [CAUSE.newHost],
    });
  }
  return findings;
}

function checkStartOrder(docker: string, own: string, isDaemonUp: boolean): Finding[] {
  const finding = (cause: string, fix: string, possibleCauses?: string[]): Finding[] => [
    {
      check: 'docker-t5',
      severity: 'warn',
      what: `${cause}, so containers on overlayd's networks cannot start at boot`,
      cure: fix,
      ...(possibleCauses !== undefined && { possibleCauses }),
    },
  ];
  if (own.includes('LoadState=masked'))
    return finding('overlayd.service is masked', 'systemctl unmask overlayd');
  if (!isLoaded(own)) {
    const fix = 'Install it with "npm run install-host" or a package.';
    // systemd does not load a unit that has an invalid setting.
    return finding('overlayd.service is not installed', fix, [CAUSE.cannotStart]);
  }
  if (own.includes('UnitFileState=disabled')) {
    // An operator who runs overlayd in the foreground has not asked for a start at boot.
    if (isDaemonUp && !isActive(own)) return [];
    const fix = `systemctl enable ${isActive(own) ? '' : '--now '}overlayd`;
    // "init" and "join" enable the service.
    return finding('overlayd.service is installed but not enabled', fix, [CAUSE.newHost]);
  }
  if (docker.includes('overlayd.service')) return [];
  return finding(
    'docker.service does not wait for overlayd.service',
    'Run "systemctl edit overlayd" and add Before=docker.service to the section [Unit].',
  );
}

/**
 * Runs in the daemon. systemd handles notifications before it answers systemctl, so its count includes every
 * descriptor that was sent before the query.
 */
export async function checkDescriptorStore(store: DescriptorStore): Promise<Finding[]> {
  const count = store.startCount();
  if (!store.isKeeping || count() === 0 || !existsSync(SYSTEMD)) return [];
  const properties = 'MainPID,NFileDescriptorStore,FileDescriptorStoreMax';
  const shown = await output('systemctl', ['show', `--property=${properties}`, 'overlayd.service']);
  const mainPid = Number(process.env['LAUNCHER_PID'] ?? process.pid);
  return judgeDescriptorStore(shown, mainPid, count());
}

/** Reports nothing if systemd has not answered, or if the process `pid` runs in another unit. */
export function judgeDescriptorStore(shown: string, pid: number, expected: number): Finding[] {
  const value = (name: string): number => Number(new RegExp(`^${name}=(\\d+)$`, 'm').exec(shown)?.[1]);
  const [held, limit] = [value('NFileDescriptorStore'), value('FileDescriptorStoreMax')];
  const isMissingSome = value('MainPID') === pid && held < expected;
  if (!isMissingSome) return [];
  const fix =
    limit < expected
      ? `Run "systemctl edit overlayd" and raise FileDescriptorStoreMax, which is ${limit}, in the section [Service].`
      : `Look for the cause in "journalctl -b _PID=1". With SELinux, load overlayd's module with "${LOAD_MODULE}".`;
  return [
    {
      check: 'descriptor-store',
      severity: 'warn',
      what: `systemd has stored only ${held} of the daemon's ${expected} file descriptors, so containers can lose their carrier and DNS queries while overlayd restarts`,
      cure: `${fix} Then restart overlayd.`,
      ...(limit >= expected && { possibleCauses: [CAUSE.noSelinuxModule] }),
    },
  ];
}

const isLoaded = (unit: string): boolean => unit.includes('LoadState=loaded');
const isActive = (unit: string): boolean => /^ActiveState=(active|reloading)$/m.test(unit);
