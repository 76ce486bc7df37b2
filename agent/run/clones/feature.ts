/** Stops a host that uses another machine's state when the original returns. */
import type { Feature } from '../../platform/feature/feature.ts';
import { checkCopiedState } from './checks.ts';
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
