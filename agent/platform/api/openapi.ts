/**
 * The OpenAPI 3.1 document of the admin API, generated from the routes and their zod schemas.
 *
 * `npm run docs` writes a copy beside this file, so that every change of the API is seen in review.
 */
import { z } from 'zod';
import { PROBLEM_TYPE, problemSchema } from './problem.ts';
import { schemaNames } from './route.ts';
import type { RouteSpec } from './route.ts';

type Json = Record<string, unknown>;

export function openApiDocument(specs: readonly RouteSpec[]): Json {
  const schemas = new Map<string, z.ZodType>();
  const paths: Record<string, Json> = {};
  for (const spec of specs) {
    const path = spec.path.replaceAll(/:(\w+)/g, '{$1}');
    paths[path] = { ...paths[path], [spec.method.toLowerCase()]: operation(spec, schemas) };
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'overlayd admin API',
      version: '1',
      description:
        "HTTP and JSON on the daemon's Unix socket. New versions only add routes and fields. An absent field means that its value is unknown.",
    },
    paths,
    components: { schemas: componentSchemas(schemas) },
  };
}

function operation(spec: RouteSpec, schemas: Map<string, z.ZodType>): Json {
  const content = (type: string, schema: z.ZodType): Json => ({
    [type]: { schema: reference(schema, schemas) },
  });
  const parameters = [
    ...Object.entries(spec.parameters ?? {}).map(([name, text]) => parameter(name, 'path', text)),
    ...Object.entries(spec.query ?? {}).map(([name, text]) => parameter(name, 'query', text)),
  ];
  return {
    summary: spec.summary,
    ...(parameters.length > 0 && { parameters }),
    ...(spec.body && {
      requestBody: { required: true, content: content(spec.bodyType ?? 'application/json', spec.body) },
    }),
    responses: {
      200: { description: 'Done', content: content('application/json', spec.response) },
      default: {
        description: 'The request was refused or failed',
        content: content(PROBLEM_TYPE, problemSchema),
      },
    },
  };
}

function parameter(name: string, place: 'path' | 'query', description: string): Json {
  return { name, in: place, required: place === 'path', description, schema: { type: 'string' } };
}

function reference(schema: z.ZodType, schemas: Map<string, z.ZodType>): Json {
  if (schema instanceof z.ZodArray) {
    return { type: 'array', items: reference(schema.element as z.ZodType, schemas) };
  }
  const name = schemaNames.get(schema)?.name;
  if (name === undefined) throw new TypeError('a schema of a route has no name in the OpenAPI document');
  schemas.set(name, schema);
  return { $ref: `#/components/schemas/${name}` };
}

function componentSchemas(schemas: ReadonlyMap<string, z.ZodType>): Json {
  return Object.fromEntries(
    [...schemas].map(([name, schema]) => {
      // With 'input', objects allow additional properties, because a newer daemon may return more fields.
      const { $schema: _, ...rest } = z.toJSONSchema(schema, { io: 'input' });
      return [name, rest];
    }),
  );
}
