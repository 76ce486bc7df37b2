/**
 * `endpoints.json`: the MAC and IP addresses on this host. After a restart, they keep silent containers reachable before
 * these send their first frame. The file is only a hint: without it, each container costs one more ARP exchange.
 */
import { z } from 'zod';
import type { RestoredEndpoint } from '../../../proto/view/endpoints.ts';
import { listUnder } from '../../platform/store/state-file.ts';
import type { StateFile, StateFormat } from '../../platform/store/state-file.ts';

const endpointSchema = z.object({ vni: z.int(), mac: z.int(), ips: z.array(z.string()).max(16) });

export const ENDPOINT_FILE: StateFormat<readonly RestoredEndpoint[]> = {
  name: 'endpoints.json',
  subject: 'the list of endpoints',
  ...listUnder<RestoredEndpoint>('endpoints', z.array(endpointSchema).max(1_000_000)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'endpoints will be learned again',
};

export type EndpointFile = StateFile<readonly RestoredEndpoint[]>;
