/**
 * Sets what containers of the Docker driver may send besides frames from their own MAC and addresses. By default a
 * container with CAP_NET_ADMIN may take a free address (port-guard.ts). `strict`: none may. `off`: no checks. The mode
 * is a label of the network; versions that do not know the label keep it and use the default.
 */
import { OverlaydError } from '../base/errors.ts';

export const GUARD_LABEL = 'overlayd.guard';
const MODES = ['off', 'strict'] as const;
/** Undefined: the default. */
export type GuardMode = (typeof MODES)[number] | undefined;

export function guardLabels(mode: GuardMode): Readonly<Record<string, string>> {
  return mode === undefined ? {} : { [GUARD_LABEL]: mode };
}

export function guardOf({ labels }: { readonly labels: Readonly<Record<string, string>> }): GuardMode {
  return MODES.find((mode) => mode === labels[GUARD_LABEL]);
}

/** The value of `--opt guard=`. Throws OverlaydError. */
export function readGuard(value: string): GuardMode {
  const mode = MODES.find((known) => known === value.toLowerCase());
  if (mode !== undefined) return mode;
  throw new OverlaydError('OVL_GUARD_OPTION', `--opt guard must be off or strict, not "${value}"`, {
    hint: 'Omit it for the default: a container with CAP_NET_ADMIN may take free addresses.',
    exitCode: 2,
  });
}
