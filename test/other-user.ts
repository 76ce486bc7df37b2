/** Finds out whether a test can act as another user. Root cannot in some containers and user namespaces. */
export const NOBODY = 65_534;

export function mayBecomeNobody(): boolean {
  const own = process.geteuid!();
  try {
    process.seteuid!(NOBODY);
  } catch {
    return false;
  }
  process.seteuid!(own);
  return own !== NOBODY;
}
