/** What the admin API tells about Docker's containers. */
import { z } from 'zod';

export const lostInterfaceSchema = z.object({
  /** Absent if Docker has not told the name. */
  container: z.string().optional(),
  /** Docker's name for the network. */
  network: z.string(),
  what: z.string(),
  fix: z.string(),
});
export type LostInterface = z.infer<typeof lostInterfaceSchema>;
