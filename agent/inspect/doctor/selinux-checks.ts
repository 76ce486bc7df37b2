/**
 * Checks that SELinux has overlayd's policy module (packaging/selinux), which the systemd units need. The
 * command runs this check, because the daemon's sandbox does not let semodule lock the policy store.
 */
import { existsSync } from 'node:fs';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { output } from './command.ts';

const MODULE_FILE = '/opt/overlayd/selinux/overlayd.cil';
export const LOAD_MODULE = `semodule -i ${MODULE_FILE}`;

export async function checkSelinux(): Promise<Finding[]> {
  if (!existsSync(MODULE_FILE)) return [];
  const mode = (await output('getenforce', [])).trim();
  if (mode !== 'Enforcing' && mode !== 'Permissive') return [];

  // Only root may list the modules.
  const modules = await output('semodule', ['--list-modules=full']);
  const [row] = /^\d+ overlayd .*/m.exec(modules) ?? [];
  const isDisabled = row?.includes('disabled') === true;
  if (modules === '' || (row !== undefined && !isDisabled)) return [];

  const problem = `overlayd's SELinux module is ${isDisabled ? 'disabled' : 'not loaded'}`;
  const condition = mode === 'Enforcing' ? '' : 'once SELinux is enforcing, ';
  return [
    {
      check: 'selinux',
      severity: mode === 'Enforcing' ? 'warn' : 'info',
      id: CAUSE.noSelinuxModule,
      what: `${problem}, so ${condition}containers can lose their carrier and DNS queries while overlayd restarts`,
      cure: `${isDisabled ? 'semodule -e overlayd' : LOAD_MODULE} && systemctl try-restart overlayd`,
    },
  ];
}
