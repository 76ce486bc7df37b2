/** Keeps published ports of services over a restart: if all hosts were down, there is no other copy. */
import { z } from 'zod';
import { SERVICE_PORTS_MAX } from '../../../proto/networks/service-ports.ts';
import type { ServicePortRecord } from '../../../proto/networks/service-ports.ts';
import { listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const port = z.int().min(1).max(65_535);
const recordSchema = z.object({
  network: z.string().regex(/^[0-9a-f]{32}$/),
  protocol: z.int().min(0).max(255),
  hostPort: port,
  port,
  name: z.string(),
  isClosed: z.boolean(),
  atMs: z.number(),
  by: z.string(),
});

export const SERVICE_PORT_FILE: StateFormat<readonly ServicePortRecord[]> = {
  name: 'service-ports.json',
  subject: 'the published ports of services',
  ...listUnder('ports', z.array(recordSchema).max(SERVICE_PORTS_MAX)),
  writing: 'durable',
  ifDamaged: 'set-aside',
  failsOnReadError: true,
  consequence: 'they are restored from other hosts',
};
