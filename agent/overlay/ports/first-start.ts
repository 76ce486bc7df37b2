/**
 * Refuses the first start on a state directory while a firewall rule closes a mesh port by the host's side of
 * it (host-port-rules.ts). Such a rule has no effect, but it had one on a host whose state comes from an
 * earlier version, so the start would open the port.
 *
 * `upgrade.json` records that the check has passed. The doctor reports the rules that are added later.
 */
import { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import { savedRules } from '../gateway/firewall.ts';
import { IPTABLES_MISSING } from '../gateway/iptables.ts';
import type { Saved } from '../gateway/saved-rules.ts';
import { variantsWithOwnChains } from '../gateway/variants.ts';
import { hostPortDenials } from './host-port-rules.ts';
import { MESH_FILE, MESH_IPS, shownPorts } from './mesh-targets.ts';
import type { OpenMeshPort } from './mesh-targets.ts';

export interface Kernel {
  readonly hasOwnChains: (family: 4 | 6) => boolean;
  readonly rules: (family: 4 | 6) => Promise<Saved>;
}

const KERNEL: Kernel = {
  hasOwnChains: (family) => variantsWithOwnChains(family).length > 0,
  rules: savedRules,
};

const FORMAT: StateFormat<{ readonly copiesMeshRules: boolean }> = {
  name: 'upgrade.json',
  subject: 'the record that the firewall rules for mesh ports were checked',
  schema: z.object({ copiesMeshRules: z.boolean() }),
  empty: { copiesMeshRules: true },
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'they are checked again',
};

/** Call this before any firewall rule is changed. Rejects with OverlaydError. */
export async function checkFirstStart(stateDir: string, log: Log, kernel: Kernel = KERNEL): Promise<void> {
  const file = new StateFile(stateDir, FORMAT, log);
  if (!file.read().copiesMeshRules) return;

  const stored = new StateFile(stateDir, MESH_FILE).peek();
  const denials = [...(await denialsOf(4, stored, kernel)), ...(await denialsOf(6, stored, kernel))];
  if (denials.length > 0) {
    const message = `a start would open mesh ports, because these firewall rules name the host's side of them:\n    ${denials.join('\n    ')}`;
    throw new OverlaydError('OVL_HOST_PORT_RULES', message, {
      hint: `Rewrite these rules and their exceptions: replace each rule's --dport PORT with "-m conntrack --ctorigdstport PORT", and leave out the address ${MESH_IPS[4]} or ${MESH_IPS[6]}. Then start overlayd again.`,
    });
  }

  file.write({ copiesMeshRules: false });
}

async function denialsOf(family: 4 | 6, stored: readonly OpenMeshPort[], kernel: Kernel): Promise<string[]> {
  const open = stored.filter(({ families }) => families.includes(family));
  if (open.length === 0 && !kernel.hasOwnChains(family)) return [];

  const saved = await kernel.rules(family).catch((error: unknown): Saved => {
    if (error instanceof OverlaydError && error.code === IPTABLES_MISSING) return new Map();
    throw error;
  });
  // If a port was stored without its backend, any rule for its number counts.
  const unknown = [{ ip: MESH_IPS[family], port: 0 }];
  const ports = open.map((port) => ({ shown: unknown, ...port }));
  const program = family === 4 ? 'iptables' : 'ip6tables';
  return hostPortDenials(saved, shownPorts(family, ports)).map((rule) => `${program} ${rule}`);
}
