/**
 * Routes of the admin API. A RouteSpec is the contract between server and client; a Route adds the handler.
 * Each feature defines its routes in a file `api.ts`.
 */
import { z } from 'zod';

export interface RouteSpec<Answer = unknown, Body = unknown> {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** In Fastify's syntax: `/v1/networks/:name`. */
  readonly path: string;
  readonly summary: string;
  readonly response: z.ZodType<Answer>;
  /** The description of each path parameter, by name. */
  readonly parameters?: Readonly<Record<string, string>>;
  readonly query?: Readonly<Record<string, string>>;
  readonly body?: z.ZodType<Body>;
  /** The media type of a body that is not JSON. */
  readonly bodyType?: 'text/plain';
  /** The response waits for no write in the background. */
  readonly skipsWrites?: true;
}

export interface RouteInput<Body = unknown> {
  readonly parameters: Readonly<Record<string, string | undefined>>;
  readonly query: Readonly<Record<string, string | undefined>>;
  /** The request body, parsed with the spec's `body` schema. */
  readonly body: Body;
}

export interface Route {
  readonly spec: RouteSpec;
  handle(input: RouteInput): unknown;
}

/** Infers the types of response and request body from their schemas. */
export function defineRoute<Answer, Body = undefined>(
  spec: RouteSpec<Answer, Body>,
): RouteSpec<Answer, Body> {
  return spec;
}

/** A value that serializes to the JSON type T: arrays may be read-only, and undefined fields are omitted. */
type Jsonable<T> = T extends readonly (infer Item)[]
  ? readonly Jsonable<Item>[]
  : T extends object
    ? { readonly [K in keyof T]: Jsonable<T[K]> | (undefined extends T[K] ? undefined : never) }
    : T;

export function route<Answer, Body>(
  spec: RouteSpec<Answer, Body>,
  handle: (input: RouteInput<Body>) => Jsonable<Answer> | Promise<Jsonable<Answer>>,
): Route {
  return { spec, handle: (input) => handle(input as RouteInput<Body>) };
}

/** Names of schemas in the OpenAPI document. */
export const schemaNames = z.registry<{ name: string }>();

export function named<T extends z.ZodType>(name: string, schema: T): T {
  schemaNames.add(schema, { name });
  return schema;
}
