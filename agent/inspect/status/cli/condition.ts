/** A condition of `overlayd wait`. */
import type { ApiClient } from '../../../platform/api/client.ts';

export interface Condition {
  readonly text: string;
  /** The pause between two checks, if the usual one is too short. */
  readonly intervalMs?: number;
  holds(client: ApiClient): Promise<boolean>;
  /** Says why the last check has failed, and what to do. */
  readonly advice?: () => string;
  /** The same condition for one network. Absent if the condition does not concern networks. */
  readonly onNetwork?: (network: string) => Condition;
}
