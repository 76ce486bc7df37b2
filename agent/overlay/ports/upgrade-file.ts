/**
 * `upgrade.json`: whether this host may have firewall rules that were written for 0.3.0 or earlier, so that
 * overlayd must copy them (host-port-rules.ts). The first start decides, and only the operator ends the
 * copying: a rule that is missing now may be loaded later.
 *
 * Version 0.4.0 copied such rules on every host, and did not record where it came from. Its state directory
 * counts as upgraded if the kernel has a copy or a rule for the virtual IP, or if a reboot has removed that
 * evidence from a host with mesh ports.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../../platform/base/log.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import { savedRules } from '../gateway/firewall.ts';
import { hostLinkExists } from '../gateway/host-link.ts';
import type { Saved } from '../gateway/saved-rules.ts';
import { hasOldMeshRules } from './host-port-rules.ts';
import { MESH_FILE, MESH_IPS } from './mesh-targets.ts';

export interface Upgrade {
  readonly copiesMeshRules: boolean;
  /** The file in which the operator changes that. */
  readonly path: string;
}

interface Kernel {
  readonly hasHostLink: () => boolean;
  readonly rules: (family: 4 | 6) => Promise<Saved>;
}

const FORMAT: StateFormat<Pick<Upgrade, 'copiesMeshRules'> | undefined> = {
  name: 'upgrade.json',
  subject: 'the record of an upgrade from 0.3.0',
  schema: z.object({ copiesMeshRules: z.boolean() }),
  empty: undefined,
  writing: 'durable',
  ifDamaged: 'ignore',
  consequence: 'the present firewall rules decide again',
};

/** Call this before anything else writes to the state directory. Never rejects. */
export async function readUpgrade(
  stateDir: string,
  log: Pick<Log, 'warn'>,
  kernel: Kernel = { hasHostLink: hostLinkExists, rules: savedRules },
): Promise<Upgrade> {
  const file = new StateFile(stateDir, FORMAT, log);
  const stored = file.read()?.copiesMeshRules;
  const meshPorts = new StateFile(stateDir, MESH_FILE).peek();
  // A downgrade leaves the record in place, but 0.3.0 saves its mesh ports without a backend.
  const wasDowngraded = meshPorts.some(({ shown }) => shown === undefined);
  const copiesMeshRules = wasDowngraded || (stored ?? (await decide(stateDir, meshPorts.length > 0, kernel)));
  try {
    if (copiesMeshRules !== stored) file.write({ copiesMeshRules });
  } catch (err) {
    log.warn({ err }, `cannot write ${FORMAT.subject}`);
  }
  return { copiesMeshRules, path: file.path };
}

async function decide(stateDir: string, hasMeshPorts: boolean, kernel: Kernel): Promise<boolean> {
  const hasRun = existsSync(join(stateDir, 'epoch'));
  // Every version since 0.4.0 writes this file at its start.
  if (hasRun && !existsSync(join(stateDir, 'own-subnets.json'))) return true;
  if (!hasRun && !kernel.hasHostLink()) return false;
  let hasOwnRules = false;
  for (const family of [4, 6] as const) {
    const saved = await kernel.rules(family).catch((): Saved => new Map());
    if (hasOldMeshRules(saved, MESH_IPS[family])) return true;
    hasOwnRules ||= saved.get('mangle')?.has('OVERLAYD') === true;
  }
  return hasMeshPorts && !hasOwnRules;
}
