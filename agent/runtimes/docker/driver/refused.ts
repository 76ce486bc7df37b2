/** Errors for unsupported requests. */
import { OverlaydError } from '../../../platform/base/errors.ts';

export function refused(code: string, message: string, hint: string | undefined): OverlaydError {
  return new OverlaydError(code, message, { exitCode: 2, ...(hint !== undefined && { hint }) });
}
