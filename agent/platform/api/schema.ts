/** Schema fragments that several API schemas share. */
import { z } from 'zod';

export const count = z.int().min(0);

export const countsByName = z.record(z.string(), count);

/** A node name has at most 255 bytes. */
export const nodeSchema = z.string().min(1).max(255);
