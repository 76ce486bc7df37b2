/** The parts that the adapters of plugin protocols share: the form of a reply, and the parsing of a runtime's input. */
import type { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';

/** The adapter of one protocol. */
export interface PluginAdapter {
  /** The number of arguments and variables that the plugin script sends before its standard input. */
  readonly fieldCount: number;
  /** The verb that removes an attachment. */
  readonly removalVerb: string;
  /** Resolves with the plugin's output, or with undefined if it prints nothing. The first field is the verb. */
  handle(fields: readonly string[], input: string): Promise<object | undefined>;
  /** The protocol's own form of an error that `handle` has thrown. */
  errorOutput(error: OverlaydError, input: string): object;
}

/** Throws OverlaydError with the code OVL_PLUGIN_JSON. */
export function parseInput(input: string): unknown {
  try {
    return JSON.parse(input);
  } catch (error) {
    const message = `the plugin's standard input is not JSON: ${(error as Error).message}`;
    throw new OverlaydError('OVL_PLUGIN_JSON', message, { exitCode: 2 });
  }
}

/** Throws OverlaydError with the code OVL_PLUGIN_INPUT. */
export function checkInput<T>(schema: z.ZodType<T>, value: unknown): T {
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const issues = result.error.issues.map(({ path, message }) =>
    path.length === 0 ? message : `${path.join('.')}: ${message}`,
  );
  throw new OverlaydError('OVL_PLUGIN_INPUT', `invalid network configuration: ${issues.join('; ')}`, {
    exitCode: 2,
  });
}
