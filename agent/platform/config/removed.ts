/** The settings that earlier releases had. A host that still has one does not start, and names the step. */

/** The step that the user must take, by the setting's key, which is also the name of its flag. */
export const REMOVED_SETTINGS: ReadonlyMap<string, string> = new Map([
  [
    'range-lease',
    'Delete it on all hosts. A host keeps its addresses until you remove it with "overlayd peers rm HOST".',
  ],
  ['wire-version', 'Delete it on all hosts, which always negotiate the protocol version.'],
]);

/** Undefined unless `key` is a removed setting. */
export function removalMessage(key: string): string | undefined {
  const step = REMOVED_SETTINGS.get(key);
  return step && `the setting "${key}" has been removed. ${step}`;
}
