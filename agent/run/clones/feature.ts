/** Stops a host that uses another machine's state when the original returns. */
import type { Feature } from '../../platform/feature/feature.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { copiedStates } from '../../platform/store/copied-states.ts';
import { watchOriginal } from './copied-state.ts';
import type { IdentityParts, OpenedIdentity } from './copied-state.ts';

export interface CloneWatch extends Feature {
  /** The records belong to the original, so they are not withdrawn. */
  readonly isCopy: boolean;
}

/** `onOriginal`: called when this daemon must stop. */
export function watchForOriginal(
  parts: IdentityParts,
  original: OpenedIdentity['original'],
  onOriginal: (error: Error) => void,
): CloneWatch {
  let isCopy = false;
  const watch =
    original &&
    watchOriginal(parts, original, (error) => {
      isCopy = true;
      onOriginal(error);
    });
  return {
    get isCopy() {
      return isCopy;
    },
    findings: () => checkCopiedState(parts.config.stateDir),
    close: () => watch?.close(),
  };
}

/** Doctor findings about copied state that was set aside. */
export function checkCopiedState(stateDir: string): Finding[] {
  return copiedStates(stateDir).map(({ path, original }) => ({
    check: 'clone',
    severity: 'info',
    what: `this host was cloned from "${original}", and now has its own identity and addresses; the copied state is in ${path}`,
    cure: `Remove that directory. If this machine was meant to replace "${original}", see "Move a host" in docs/guides/cluster.md.`,
  }));
}
