/** The files that the overlayd pods of one Kubernetes Node share. They are beside the admin socket. */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { findingSchema } from '../base/findings/finding.ts';
import type { Finding } from '../base/findings/finding.ts';
import type { Log } from '../base/log.ts';
import { replaceFile } from './disk.ts';

export const podDirectory = (adminSocket: string): string => `${adminSocket}.turn`;

const failureFile = (adminSocket: string): string => join(podDirectory(adminSocket), 'failure.json');

/** Tells the client commands why no daemon answers. */
export function writeStartFailure(adminSocket: string, finding: Finding | undefined, log: Log): void {
  const path = failureFile(adminSocket);
  try {
    if (finding === undefined) rmSync(path, { force: true });
    else replaceFile(path, JSON.stringify(finding));
  } catch (err) {
    log.warn({ err, path }, 'cannot write the file from which the doctor learns of a failed start');
  }
}

/** Why no daemon answers on this Node. Undefined if this host is no Node. */
export function readStartFailure(adminSocket: string): Finding | undefined {
  if (!existsSync(podDirectory(adminSocket))) return undefined;
  try {
    return findingSchema.parse(JSON.parse(readFileSync(failureFile(adminSocket), 'utf8')));
  } catch {
    return {
      check: 'daemon',
      severity: 'error',
      what: 'overlayd is not running on this Node, so new pods have to wait',
      cure: 'A start or a rollout takes a few seconds. If this lasts, read the log of this Node\'s overlayd pod with "kubectl logs".',
    };
  }
}
