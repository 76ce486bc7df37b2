/** The logger interface of the data plane, compatible with pino. */
export interface Log {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

/** Logs each note as a separate warning. */
export function warn(log: Log, notes: readonly string[]): void {
  for (const note of notes) log.warn({}, note);
}
