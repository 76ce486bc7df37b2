/** The wait of a command that has created a network, until the other hosts have it. */
import type { ApiClient } from '../../../platform/api/client.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { networksApi } from './api.ts';

interface Arrival {
  readonly unconfirmed: readonly string[];
  /** Empty if all live hosts have the network. */
  readonly warnings: readonly string[];
}

/** The network is already stored, so a failed request gives a warning instead of an error. */
export function awaitArrival(client: Pick<ApiClient, 'ask'>, name: string): Promise<Arrival> {
  return client.ask(networksApi.arrival, { parameters: { name } }).catch((error: unknown) => {
    if (!(error instanceof OverlaydError)) throw error;
    const warning = `the other hosts were not asked whether they have network "${name}": ${error.message}`;
    return { unconfirmed: [], warnings: [warning] };
  });
}
