/** Describes the fast path in one line, for `status`, the start-up report and the doctor. */
import type { FastPathStatus, Suspension } from './schemas.ts';

const SUSPENSIONS: Readonly<Record<Suspension, string>> = {
  left: 'suspended because this host has left the cluster',
  revoked: 'suspended because this host is revoked',
};

export function fastPathText({ mode, reason, suspended }: FastPathStatus): string {
  return `${mode} (${reason})${suspended === undefined ? '' : `, ${SUSPENSIONS[suspended]}`}`;
}
