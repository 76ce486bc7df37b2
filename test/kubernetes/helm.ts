/** The Helm chart, and the program that the test runner has unpacked. */
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

export const CHART = fileURLToPath(new URL('packaging/helm', PROGRAM_ROOT));
export const HELM = fileURLToPath(new URL('.cache/helm/helm', PROGRAM_ROOT));

export function helmProblem(): string | undefined {
  return existsSync(HELM)
    ? undefined
    : 'the test runner has not unpacked Helm, which needs root and micromamba';
}
