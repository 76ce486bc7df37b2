/** The files in the state directory that have the stored rules of networks. */
import { z } from 'zod';
import type { RuleSet } from '../../../proto/policy/rule-set-record.ts';
import { listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const text = z.string().optional();
const entries = z.array(z.object({ name: z.string(), allow: text, allowOut: text, groups: text }));
const setSchema = z.object({
  network: z.string(),
  atMs: z.int().nonnegative(),
  by: z.string(),
  entries,
  declined: entries,
});

/** If all hosts were down, there is no other copy. */
export const RULES_FILE: StateFormat<readonly RuleSet[]> = {
  name: 'rules.json',
  subject: 'the stored rules of networks',
  ...listUnder('sets', z.array(setSchema)),
  encode: (sets) => ({ sets: sets.map((set) => setSchema.parse(set)) }),
  writing: 'durable',
  ifDamaged: 'set-aside',
  failsOnReadError: true,
  consequence: 'their containers stay closed until the rules arrive from another host, or are applied again',
};

export const PREVIOUS_RULES_FILE: StateFormat<readonly RuleSet[]> = {
  name: 'previous-rules.json',
  subject: 'the previous rules of networks',
  schema: RULES_FILE.schema,
  empty: [],
  encode: (sets) => RULES_FILE.encode!(sets),
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'other hosts may still have them',
};
