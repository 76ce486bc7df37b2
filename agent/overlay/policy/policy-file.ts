/** `policy.json`: what the next run needs before gossip and the Kubernetes API server have answered. */
import { z } from 'zod';
import { POLICY_MODES } from '../../../proto/networks/options.ts';
import type { PolicyMode } from '../../../proto/policy/declared.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import type { SetDefinition } from './interface.ts';

export interface SavedPolicy {
  /**
   * The modes that this run has applied, by network ID. The next run may inherit flow cache entries that were
   * made under them.
   */
  readonly modes: Readonly<Record<string, PolicyMode>>;
  /** The sets of other compilers, by key. */
  readonly sets: Readonly<Record<string, SetDefinition>>;
}

const memberSchema = z.object({ prefix: z.string(), isException: z.boolean().exactOptional() });
const setSchema = z.object({
  network: z.string(),
  pods: z.array(z.string()).exactOptional(),
  members: z.array(memberSchema).exactOptional(),
});

export const POLICY_FILE: StateFormat<SavedPolicy> = {
  name: 'policy.json',
  subject: 'the address sets of network policy',
  schema: z.object({
    modes: z.record(z.string(), z.enum(POLICY_MODES)),
    sets: z.record(z.string(), setSchema),
  }),
  empty: { modes: {}, sets: {} },
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'rules that select pods match nothing until the Kubernetes API server has answered',
};
