/**
 * A finding of `overlayd doctor`: one problem or remark, and its fix.
 *
 * error: traffic does not pass, or a protection is not in force. warn: a partial failure, or one to come.
 * info: good to know. Findings contain no secrets: keys are named by file or fingerprint.
 */
import { z } from 'zod';
import { OverlaydError } from '../errors.ts';
import type { Check } from './checks.ts';
import type { Log, LogFields } from '../log.ts';

export const findingSchema = z.object({
  /** The check that reported the finding. A daemon of another version may have more checks. */
  check: z.string() as unknown as z.ZodType<Check>,
  severity: z.enum(['error', 'warn', 'info']),
  what: z.string(),
  cure: z.string().optional(),
  id: z.string().optional().describe('Present if the finding can cause others, such as "host-down/NAME"'),
  possibleCauses: z
    .array(z.string())
    .readonly()
    .optional()
    .describe('The IDs of findings that would explain this one'),
  causedBy: z
    .string()
    .optional()
    .describe(
      'The ID of the reported finding that explains this one; "cure" is then the fix of that finding',
    ),
});
export type Finding = z.infer<typeof findingSchema>;

export const degraded = (findings: readonly Finding[]): boolean =>
  findings.some(({ severity }) => severity !== 'info');

/** Sorts findings by check and then by text, for a stable order. */
export function sorted(findings: readonly Finding[]): Finding[] {
  const key = ({ check, what }: Finding): string => `${check}\0${what}`;
  return findings.toSorted((a, b) => {
    if (key(a) === key(b)) return 0;
    return key(a) < key(b) ? -1 : 1;
  });
}

const SEVERITY_ORDER = { error: 0, warn: 1, info: 2 } as const;

export function worstFirst<T extends Finding>(findings: readonly T[]): T[] {
  return findings.toSorted((a, b) => SEVERITY_ORDER[a.severity] - SEVERITY_ORDER[b.severity]);
}

const SHOWN_MAX = 20;

/** Limits many findings of one kind to the most severe ones and a count of the rest. */
export function limited(findings: readonly Finding[]): Finding[] {
  const ordered = findings.length > SHOWN_MAX ? worstFirst(findings) : findings;
  const shown = ordered.slice(0, SHOWN_MAX);
  const first = ordered[SHOWN_MAX];
  if (first === undefined) return shown;

  const { check, severity } = first;
  const rest = ordered.slice(SHOWN_MAX);
  const possibleCauses = first.possibleCauses?.filter((id) =>
    rest.every((each) => each.possibleCauses?.includes(id)),
  );

  return [
    ...shown,
    {
      check,
      severity,
      what: `${rest.length} more findings of this kind`,
      cure: 'Fix these first, then run the doctor again.',
      ...(possibleCauses !== undefined && { possibleCauses }),
    },
  ];
}

export function logFinding(log: Log, { severity, what, cure }: Finding, fields: LogFields = {}): void {
  log[severity](fields, cure === undefined ? what : `${what}. ${cure}`);
}

/** Bounds the memory of a `FindingLog` that only gets additions. */
const LOGGED_MAX = 1_000;

/** Logs each finding once while it holds. */
export class FindingLog {
  readonly #log: Log;
  #logged = new Set<string>();

  constructor(log: Log) {
    this.#log = log;
  }

  add(findings: readonly Finding[], fields?: LogFields): void {
    if (this.#logged.size > LOGGED_MAX + findings.length) this.#logged.clear();

    for (const finding of findings) {
      if (!this.#logged.has(finding.what)) logFinding(this.#log, finding, fields);
      this.#logged.add(finding.what);
    }
  }

  /** Takes all findings that hold now, and returns them. */
  replace(findings: readonly Finding[]): readonly Finding[] {
    this.add(findings);
    this.#logged = new Set(findings.map(({ what }) => what));
    return findings;
  }
}

/** Turns an error into a finding; the hint becomes the fix. */
export function findingOf(check: Check, error: unknown): Finding {
  const what = error instanceof Error ? error.message : String(error);
  const fix = error instanceof OverlaydError ? error.hint : undefined;
  return { check, severity: 'error', what, ...(fix !== undefined && { cure: fix }) };
}
