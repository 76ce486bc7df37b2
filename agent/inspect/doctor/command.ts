/** Runs system commands for the doctor. */
import { execFile } from 'node:child_process';

const COMMAND_TIMEOUT_MS = 3_000;

/** Output of the command; empty if it is missing, fails or times out. */
export function output(command: string, args: readonly string[]): Promise<string> {
  return new Promise((resolve) => {
    execFile(command, [...args], { timeout: COMMAND_TIMEOUT_MS }, (error, stdout) =>
      resolve(error === null ? stdout : ''),
    );
  });
}
