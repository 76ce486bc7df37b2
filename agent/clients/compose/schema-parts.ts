/** The kinds of values that recur in the output of `docker compose config`. */
import { z } from 'zod';

/** A mapping keeps keys such as "constructor" apart from the properties of an object. */
export const mapOf = <T>(value: z.ZodType<T>): z.ZodType<ReadonlyMap<string, T>> =>
  z
    .preprocess((raw) => new Map(Object.entries(raw ?? {})), z.map(z.string(), value))
    .default(new Map<string, T>());
export const texts = z.array(z.string()).default([]);
export const scalar = z.coerce.string();
